"""Libraries that others wrote run unchanged in `zactor sim`, which finds their bugs, and none in repaired copies.

The wrapper of kademlia is that of the guide. The others are in `libraries/`.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.docs.pages import examples, page_of
from tests.docs.reader import edit
from tests.support.groups import requirements_of
from tests.support.pythons import HOW_TO_GET_ONE, by_version, environment, outside_of_pytest

pytestmark = pytest.mark.extra

AIOCLUSTER_PYTHON = (3, 13)

REPAIRS = [
    ("kademlia/network.py", "for n in nodes])\n        if self", "for n in nodes], default=0)\n        if self"),
    ("rpcudp/protocol.py", "future.set_result((True, data))", "future.done() or future.set_result((True, data))"),
    (
        "rpcudp/protocol.py",
        "self._outstanding[msg_id][0].set_result(",
        "self._outstanding[msg_id][0].done() or self._outstanding[msg_id][0].set_result(",
    ),
    (  # Only a peer that may have missed a tombstone drops keys, and it then takes all keys again.
        "aiocluster/state.py",
        "        if node_delta.last_gc_version > self.last_gc_version:\n",
        (
            "        if node_delta.from_version_excluded > self.max_version:\n"
            "            return\n"
            "        is_whole = node_delta.from_version_excluded == 0\n"
            "        if is_whole and node_delta.last_gc_version > max(self.last_gc_version, self.max_version):\n"
            "            self.key_values = {}\n"
            "            self.max_version = 0\n"
        ),
    ),
    (  # A delta claims only the versions that it has.
        "aiocluster/state.py",
        "selected_kvs,\n                        node_state.max_version,",
        "selected_kvs,\n                        selected_kvs[-1].version,",
    ),
]


class Trials:
    """A folder with all wrappers, and an environment with the libraries on one version of Python."""

    def __init__(self, folder, version):
        wanted = [*requirements_of("kademlia"), *requirements_of("networking")]
        self.python = environment(f"networking-3.{version[1]}", by_version()[version], wanted)
        self.folder = shutil.copytree(Path(__file__).with_name("libraries"), folder / "trials")
        self.copies = folder / "site-packages"
        for example in examples(page_of("asyncio")):
            edit(example, self.folder)

    def repair(self, *packages):
        [installed] = self.python.parents[1].glob("lib/*/site-packages")
        for package in packages:
            shutil.copytree(installed / package, self.copies / package)
        for file, old, new in REPAIRS:
            if (path := self.copies / file).exists():
                assert path.read_text().count(old) == 1, old
                path.write_text(path.read_text().replace(old, new))

    def run(self, line, hash_seed=0):
        """Return the exit code and the output of a command of zactor."""
        variables = outside_of_pytest() | {"PYTHONPATH": str(self.copies), "PYTHONHASHSEED": str(hash_seed)}
        command = [self.python.with_name("zactor"), *line.split()]
        done = subprocess.run(command, cwd=self.folder, env=variables, capture_output=True, text=True)
        print(done.stdout, done.stderr)
        return done.returncode, done.stdout


def trials_for(trial, folder, choose=min):
    """Return the trials on the oldest or the newest Python that the library of a trial supports."""
    versions = [each for each in by_version() if trial != "gossip" or each >= AIOCLUSTER_PYTHON]
    if not versions:
        pytest.skip(f"aiocluster needs Python 3.13: {HOW_TO_GET_ONE}")
    return Trials(folder, choose(versions))


@pytest.mark.parametrize(
    ("settings", "error", "line"),
    [
        ("", "ValueError", 'kademlia/network.py", line 183'),
        ("--set peer.patience_s=2", "InvalidStateError", 'rpcudp/protocol.py", line 96'),
    ],
)
def test_the_bugs_of_kademlia_and_rpcudp_are_found(settings, error, line, tmp_path):
    trials = trials_for("dht", tmp_path)

    code, said = trials.run(f"sim dht.yaml --seeds 1..5 {settings}")

    assert code == 3
    seed = re.search(rf"seed (\d+) +violation.*\n.* raised {error}", said)[1]
    assert line in trials.run(f"logs -r .zactor/dht/sim/seed-{seed} --level error")[1]


@pytest.mark.parametrize("setting", ["grace_s=5", "value_bytes=8000"])
def test_the_keys_that_aiocluster_loses_are_found(setting, tmp_path):
    code, said = trials_for("gossip", tmp_path).run(f"sim gossip.yaml --seeds 1..2 --set member.{setting} --record off")

    assert code == 3
    assert re.search(r"no_key_is_missing: .* member/\d lacks", said)


@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    ("trial", "packages", "settings"),
    [
        ("dht", ["kademlia", "rpcudp"], "--set peer.patience_s=2"),
        ("gossip", ["aiocluster"], "--set member.grace_s=5 --set member.value_bytes=8000"),
    ],
)
def test_repaired_copies_pass(trial, packages, settings, tmp_path):
    trials = trials_for(trial, tmp_path)
    trials.repair(*packages)

    code, said = trials.run(f"sim {trial}.yaml --seeds 1..50 {settings}")

    assert (code, "50 seeds: 50 ok\n" in said) == (0, True)


@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    "trial",
    [
        *("api.yaml", "api.yaml --set site.server=hypercorn", "cache.yaml", "chat.yaml", "coap.yaml", "ftp.yaml"),
        *("mail.yaml", "modbus.yaml", "rpc.yaml", "ssh.yaml", "web.yaml"),
    ],
)
def test_both_ends_of_a_library_answer_under_faults(trial, tmp_path):
    code, said = trials_for(trial, tmp_path).run(f"sim {trial} --seeds 1..20 --record off")

    assert (code, "20 seeds: 20 ok\n" in said) == (0, True)
    assert {"cut", "lose", "partition", "kill"} <= set(re.findall("[a-z]+", re.search("\nacted: .*", said)[0]))


@pytest.mark.parametrize("choose", [min, max])
@pytest.mark.parametrize("trial", ["dht", "chat", "gossip"])
def test_a_seed_repeats_itself_in_another_process(trial, choose, tmp_path):
    trials = trials_for(trial, tmp_path, choose)
    other_hash_seed = 0 if trial == "gossip" else 1  # aiocluster chooses its peers from sets of texts

    first, second = (trials.run(f"sim {trial}.yaml --seed 3 --record full", each)[1] for each in (0, other_hash_seed))

    assert re.match(r"seed 3 +ok +\w{8} +\d{4,} events", first)
    assert first == second
    node = {"dht": "peer/0", "chat": "room", "gossip": "member/0"}[trial]
    assert trials.run(f"replay {node} -r .zactor/{trial}/sim/seed-3")[0] == 0


def test_each_wrapper_is_short_and_uses_no_private_name():
    files = Path(__file__).with_name("libraries").glob("*.py")
    of_guide = [each.text for each in examples(page_of("asyncio")) if each.language == "python"]

    for text in [*of_guide, *map(Path.read_text, files)]:
        assert len(text.splitlines()) <= 50
        assert not re.search(r"\b_(?!_\w+__\b)\w", text)
