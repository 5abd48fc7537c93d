"""aiocluster: each peer owns some keys, and gossips them to the others."""

from aiocluster import Cluster, Config, NodeId

from zactor import AsyncioActor, Failure, Refs, Workload, method


class Member(AsyncioActor):
    grace_s: int = 7200
    value_bytes: int = 1

    async def main(self):
        self.node = NodeId(self.ref.name, gossip_advertise_addr=(self.address, 7946))
        seeds = [(each, 7946) for each in self.peer_addresses]
        self.cluster = Cluster(Config(self.node, seed_nodes=seeds, marked_for_deletion_grace_period=self.grace_s))
        await self.cluster.start()

    @method
    def change(self, key: str, number: int | None) -> None:
        if number is None:
            self.cluster.delete(key)
        else:
            self.cluster.set(key, str(number).ljust(self.value_bytes))

    def keys_of(self, node):
        state = self.cluster.snapshot().node_states.get(node)
        return {(key, each.value.strip()) for key, each in state.key_values.items() if each.value} if state else set()


class Writer(Workload):
    members: Refs[Member]

    async def run(self):
        while True:
            key, number = f"key-{self.rng.randrange(30)}", self.rng.choice([None, 1, 2, 3, 4])
            operation = self.invoke("change", number, key=key)
            try:
                self.answered(operation, await self.ask(self.rng.choice(self.members), Member.change(key, number)))
            except Failure as failure:
                self.unknown(operation, failure)
            await self.sleep(0.2)


def no_key_is_missing(members: dict[str, Member]) -> str | None:
    for owner in members.values():
        for name, member in members.items():
            if missing := owner.keys_of(owner.node) - member.keys_of(owner.node):
                return f"{name} lacks {min(missing)} of {owner.ref.name}"
    return None
