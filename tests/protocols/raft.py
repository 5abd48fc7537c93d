"""Raft for one register, by figure 2 of Ongaro and Ousterhout 2014.

Reads are entries of the log, as writes are. Indexes count from 1, and the log begins with an entry of term 0.
"""

from __future__ import annotations

from collections.abc import Mapping
from itertools import count
from typing import Literal

from msgspec import Struct

from zactor import Actor, Failure, Later, Message, Refs, Refused, Workload, link, on

from .storage import StableStorage

Bug = Literal[
    "none",
    "commits_old_term",  # 5.4.2, figure 8: an entry of an earlier term is committed by counting its copies
    "forgets_vote",  # figure 2: `votedFor` is not on stable storage
    "ignores_log_length",  # 5.4.1: a voter compares only the last terms of the logs
    "keeps_match_index",  # figure 2: `matchIndex` is not reinitialized after an election
    "answers_by_index",  # 8: a client is answered when its index is applied, whichever entry is there
]

HEARTBEAT_S = 0.1
ENTRIES_MAX = 16


class Entry(Struct, frozen=True, array_like=True):
    term: int
    value: int | None = None  # None reads


class Change(Struct, array_like=True):
    """A record of the persistent state. `entries` replace the log from the index `first` on."""

    term: int
    voted_for: str | None
    first: int
    entries: list[Entry]


class Request(Message[int | None]):
    """Writes a value, or reads with None. The answer is the value of the register afterwards."""

    value: int | None


class NotLeading(Refused):
    """The request was not put into the log."""


class RequestVote(Message[None]):
    term: int
    candidate: str
    last_log_index: int
    last_log_term: int


class Vote(Message[None]):
    term: int
    voter: str
    is_granted: bool


class AppendEntries(Message[None]):
    term: int
    leader: str
    previous_index: int
    previous_term: int
    entries: list[Entry]
    leader_commit: int


class AppendResult(Message[None]):
    """`index` is the last index that matches, or after a refusal the last one that may match."""

    term: int
    follower: str
    is_success: bool
    index: int


class ElectionTimeout(Message[None]):
    number: int


class Heartbeat(Message[None]):
    pass


class TakeRequests(Message[None]):
    pass


class Server(Actor):
    """One server. Its election timeout is drawn between `election_s` and twice as much."""

    bug: Bug = "none"
    election_s: float = 0.4
    peers: Refs[RequestVote | Vote | AppendEntries | AppendResult] = link(own=True, overflow="drop")

    async def on_start(self) -> None:
        self.term = 0
        self.voted_for: str | None = None
        self.entries = [Entry(0)]
        self._storage = StableStorage(self, Change)
        for change in await self._storage.recover():
            self.term = change.term
            self.voted_for = None if self.bug == "forgets_vote" else change.voted_for
            self.entries[change.first :] = change.entries
        self.role = "follower"
        self.commit_index = 0
        self.value: int | None = None
        self.next_index: dict[str, int] = {}
        self._peers = {peer.name: peer for peer in self.peers}
        self.match_index = dict.fromkeys(self._peers, 0)
        self._votes: set[str] = set()
        self._requests: list[tuple[Request, Later[int | None]]] = []  # not in the log yet
        self._clients: dict[int, tuple[int, Later[int | None]]] = {}  # by index: the term of the entry, and its client
        self._timeouts = 0
        self._timer = self.after(self._election_timeout_s(), ElectionTimeout(number=0))
        self.every(HEARTBEAT_S, Heartbeat())

    # --- 5.2: leader election
    @on
    async def election_timeout(self, message: ElectionTimeout) -> None:
        if message.number != self._timeouts:  # it fired just before it was reset
            return
        if self.role != "leader":
            self.role = "candidate"
            self.term += 1
            self.voted_for = self.ref.name
            self._votes = {self.ref.name}
            await self._save()
            last_term, last_index = self._log_end()
            for peer in self.peers:
                self.tell(
                    peer,
                    RequestVote(
                        term=self.term, candidate=self.ref.name, last_log_index=last_index, last_log_term=last_term
                    ),
                )
        self._reset_timer()

    @on
    async def request_vote(self, message: RequestVote) -> None:
        await self._follow_later_term(message.term)
        is_up_to_date = (message.last_log_term, message.last_log_index) >= self._log_end()
        if self.bug == "ignores_log_length":
            is_up_to_date = message.last_log_term >= self.entries[-1].term
        is_granted = message.term == self.term and self.voted_for in (None, message.candidate) and is_up_to_date
        if is_granted:
            self.voted_for = message.candidate
            await self._save()
            self._reset_timer()
        self.tell(self._peers[message.candidate], Vote(term=self.term, voter=self.ref.name, is_granted=is_granted))

    @on
    async def vote(self, message: Vote) -> None:
        await self._follow_later_term(message.term)
        if self.role != "candidate" or message.term != self.term or not message.is_granted:
            return
        self._votes.add(message.voter)
        if self._is_majority(len(self._votes)):
            self.role = "leader"
            self.next_index = dict.fromkeys(self._peers, len(self.entries))
            if self.bug != "keeps_match_index":
                self.match_index = dict.fromkeys(self._peers, 0)
            self.log.info("became_leader", term=self.term)
            self._replicate_to_all()

    # --- 5.3: log replication
    @on
    def request(self, message: Request) -> Later[int | None]:
        later = self.later()
        self._requests.append((message, later))
        self.tell(self.ref, TakeRequests())
        return later

    @on
    async def take_requests(self, message: TakeRequests) -> None:
        requests = self._requests
        self._requests = []
        if self.role != "leader":
            for _, later in requests:
                later.fail(NotLeading(f"{self.ref.name} is a {self.role}"))
        elif requests:
            first = len(self.entries)
            for request, later in requests:
                self._clients[len(self.entries)] = (self.term, later)
                self.entries.append(Entry(self.term, request.value))
            await self._save(first)
            self._replicate_to_all()

    @on
    def heartbeat(self, message: Heartbeat) -> None:
        if self.role == "leader":
            self._replicate_to_all()

    @on
    async def append_entries(self, message: AppendEntries) -> None:
        await self._follow_later_term(message.term)
        if message.term < self.term:
            self._answer(message, is_success=False, index=message.previous_index)
            return
        self.role = "follower"
        previous = message.previous_index
        if previous >= len(self.entries) or self.entries[previous].term != message.previous_term:
            self._answer(message, is_success=False, index=min(previous - 1, self.commit_index))
        else:
            await self._store(previous + 1, message.entries)
            last = previous + len(message.entries)
            self._commit(min(message.leader_commit, last))
            self._answer(message, is_success=True, index=last)
        self._reset_timer()

    @on
    async def append_result(self, message: AppendResult) -> None:
        await self._follow_later_term(message.term)
        if self.role != "leader" or message.term != self.term:
            return
        follower = message.follower
        if not message.is_success:
            self.next_index[follower] = min(self.next_index[follower], message.index + 1)
            return
        self.match_index[follower] = max(self.match_index[follower], message.index)
        for index in range(len(self.entries) - 1, self.commit_index, -1):
            copies = 1 + sum(match >= index for match in self.match_index.values())
            # 5.4.2: only an entry of the current term is committed by counting its copies.
            if self._is_majority(copies) and (self.entries[index].term == self.term or self.bug == "commits_old_term"):
                self._commit(index)
                break
        if self.next_index[follower] < len(self.entries):
            self._replicate(follower)

    def _replicate_to_all(self) -> None:
        for follower in self._peers:
            self._replicate(follower)

    def _replicate(self, follower: str) -> None:
        """Send the next entries, and expect them to arrive. A refusal sets `next_index` back."""
        first = self.next_index[follower]
        entries = self.entries[first : first + ENTRIES_MAX]
        self.next_index[follower] += len(entries)
        message = AppendEntries(
            term=self.term,
            leader=self.ref.name,
            previous_index=first - 1,
            previous_term=self.entries[first - 1].term,
            entries=entries,
            leader_commit=self.commit_index,
        )
        self.tell(self._peers[follower], message)

    def _answer(self, message: AppendEntries, *, is_success: bool, index: int) -> None:
        result = AppendResult(term=self.term, follower=self.ref.name, is_success=is_success, index=index)
        self.tell(self._peers[message.leader], result)

    async def _store(self, first: int, entries: list[Entry]) -> None:
        """Append the entries that are new. Only a conflict deletes entries."""
        for index, entry in enumerate(entries, first):
            if index == len(self.entries) or self.entries[index].term != entry.term:
                self.entries[index:] = entries[index - first :]
                await self._save(index)
                return

    def _commit(self, last: int) -> None:
        while self.commit_index < last:
            self.commit_index += 1
            entry = self.entries[self.commit_index]
            if entry.value is not None:
                self.value = entry.value
            if self.commit_index in self._clients:
                term, later = self._clients.pop(self.commit_index)
                if term == entry.term or self.bug == "answers_by_index":
                    later.reply(self.value)
                else:
                    later.fail(Refused("another leader has replaced the entry"))

    # --- 5.1: rules for all servers
    async def _follow_later_term(self, term: int) -> None:
        if term > self.term:
            self.role = "follower"
            self.term = term
            self.voted_for = None
            await self._save()

    async def _save(self, first: int | None = None) -> None:
        """Save term and vote, and the log from the index `first` on."""
        first = len(self.entries) if first is None else first
        await self._storage.save(Change(self.term, self.voted_for, first, self.entries[first:]))

    def _reset_timer(self) -> None:
        self.cancel(self._timer)
        self._timeouts += 1
        self._timer = self.after(self._election_timeout_s(), ElectionTimeout(number=self._timeouts))

    def _election_timeout_s(self) -> float:
        return self.election_s * self.rng.uniform(1, 2)

    def _log_end(self) -> tuple[int, int]:
        return self.entries[-1].term, len(self.entries) - 1

    def _is_majority(self, servers: int) -> bool:
        return 2 * servers > len(self.peers) + 1


class RaftClient(Workload):
    """Reads and writes at one server, until that server fails it."""

    servers: Refs[Request]

    async def run(self) -> None:
        server = self.rng.choice(self.servers)
        for serial in count(1):
            value = 100 * serial + self.number if self.rng.random() < 0.5 else None
            operation = self.invoke("read") if value is None else self.invoke("write", value)
            try:
                answer = await self.ask(server, Request(value=value), timeout_s=2.0)
                self.answered(operation, answer if value is None else None)
            except Failure as failure:
                if isinstance(failure, NotLeading) or value is None:
                    self.failed(operation, failure)
                else:
                    self.unknown(operation, failure)
                server = self.rng.choice(self.servers)
            await self.sleep(self.rng.uniform(0.01, 0.2))


class RaftSafety:
    """Three properties of figure 3: Election Safety, Leader Completeness and State Machine Safety."""

    is_local = True

    def __init__(self) -> None:
        self._leaders: dict[int, str] = {}
        self._committed = [(Entry(0), 0)]  # each entry, with the term of the server that committed it first
        self._seen: dict[str, int] = {}  # the commit index of each server at the last call

    def __call__(self, actors: Mapping[str, Actor]) -> str | None:
        for name, server in actors.items():
            assert isinstance(server, Server)
            if wrong := self._check_leader(name, server) or self._check_commits(name, server):
                return wrong
        return None

    def _check_leader(self, name: str, server: Server) -> str | None:
        if server.role != "leader" or self._leaders.get(server.term) == name:
            return None
        if server.term in self._leaders:
            return f"term {server.term} has two leaders: {self._leaders[server.term]} and {name}"
        self._leaders[server.term] = name
        for index, (entry, term) in enumerate(self._committed):
            if term < server.term and entry not in server.entries[index : index + 1]:
                return f"the leader {name} of term {server.term} lacks {entry}, which was committed at index {index}"
        return None

    def _check_commits(self, name: str, server: Server) -> str | None:
        first = min(self._seen.get(name, 0), server.commit_index) + 1
        self._seen[name] = server.commit_index
        for index, entry in enumerate(server.entries[first : server.commit_index + 1], first):
            if index == len(self._committed):
                self._committed.append((entry, server.term))
            committed, _ = self._committed[index]
            if entry != committed:
                return f"{name} has applied {entry} at index {index}, and another server {committed}"
        return None
