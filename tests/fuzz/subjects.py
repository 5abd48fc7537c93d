"""The campaigns of `bin/fuzz`, by subject, each with the mutants that it must find."""

from __future__ import annotations

from tests.clocks import mutants as clocks
from tests.fuzz.campaigns import Exploration, SeededTests, Simulation, Trial
from tests.kernel import stream_mutants
from tests.nodes.balancer import mutants as balancer
from tests.nodes.files import mutants as files
from tests.nodes.files import operator_mutants as files_operators
from tests.nodes.files import other_mutants as files_others
from tests.nodes.kv import mutants as kv
from tests.nodes.kv import operator_mutants as kv_operators
from tests.nodes.kv import origin_mutants as kv_origins
from tests.nodes.ntp import mutants as ntp
from tests.nodes.paxos import log_mutants as paxos_log
from tests.nodes.paxos import mutants as paxos
from tests.nodes.ptp import mutants as ptp
from tests.nodes.raft import mutants as raft
from tests.replication import explorer as membership
from tests.replication import founder_mutants, half_fault_mutants
from tests.sim import bound_mutants, start_mutants
from tests.stateful.deploys.campaign import RandomDeploys
from tests.stateful.durable import mutants as durable
from tests.stateful.entities import mutants as entities
from tests.stateful.feeds import mutants as feeds
from tests.stateful.limits import mutants as limits
from tests.stateful.workflows.deploys import mutants as deploys


def _trial(name: str) -> str:
    return f"configs/trials/{name}-trial.yaml"


_STREAM_UNITS = ("kernel/test_streams.py", "kernel/test_stream_peers.py", "kernel/test_backlogs.py")

KERNEL = (
    Trial("kernel/streams", "tests/kernel/streams-trial.yaml", stream_mutants.MUTANTS, _STREAM_UNITS),
    Trial("kernel/tour", "configs/tour.yaml"),
    Simulation("kernel/versions", "tests.sim.versions"),
    SeededTests(
        "kernel/random",
        [
            "kernel/test_cancelling.py::test_each_ask_ends_once_and_all_replays",
            "kernel/test_link_states.py::test_two_links_agree_and_deliver_in_order_and_once_whatever_goes_wrong",
            "kernel/test_topics.py::test_under_faults_nothing_comes_twice_or_is_missed_uncounted",
            "kernel/test_versions.py::test_no_field_is_misread_whatever_is_restarted",
        ],
    ),
)

VALUES = (
    SeededTests(
        "values/crossing", ["stateful/checks/test_crossing.py::test_each_place_keeps_the_meaning_or_names_the_change"]
    ),
    SeededTests("values/ways", ["values/test_every_way.py::test_a_value_of_random_classes_comes_back_on_every_way"]),
    SeededTests(
        "values/changes",
        ["values/test_changes.py::test_random_changes_keep_the_meaning_of_stored_values_or_are_refused"],
    ),
)

LAUNCHERS = (
    SeededTests(
        "launchers/changes",
        ["launchers/test_state_changes.py::test_the_state_is_there_after_any_change_or_up_has_refused"],
        parameter="how",
    ),
    RandomDeploys("launchers/returns", "tests.stateful.deploys.test_random_deploys"),
)

_BALANCER_UNITS = ("nodes/balancer", "kernel/test_later.py", "kernel/test_map.py", "kernel/test_take_back.py")
_GOOD_WORKERS = ("worker.fails_every=0s", "worker.stalls_every=0s", "worker.breaks_one_in=0", "worker.starts_in=0s")

BALANCER = (
    Trial("balancer/trial", _trial("balancer"), balancer.MUTANTS, _BALANCER_UNITS, calm=_GOOD_WORKERS),
    Trial("balancer/slips", _trial("balancer-slips"), balancer.SLIPS, _BALANCER_UNITS),
    Trial("balancer/failing", _trial("balancer-failing"), balancer.FAILING, _BALANCER_UNITS),
    Trial("balancer/storm", _trial("balancer-storm"), balancer.STORM, _BALANCER_UNITS),
    Trial("balancer/policies", _trial("balancer-policies")),
    Trial("balancer/files", "tests/nodes/balancer/files-trial.yaml"),
    SeededTests("balancer/core", ["nodes/balancer/test_core.py::test_whatever_happens_each_request_ends_once"]),
)

_HONEST_SERVERS = ("near-liar.offset=0s", "far-liar.offset=0s")

CLOCKS = (
    Trial("clocks/ntp", _trial("ntp"), ntp.MUTANTS, ("nodes/ntp", "clocks"), calm=_HONEST_SERVERS),
    Trial("clocks/ptp", _trial("ptp"), ptp.MUTANTS, ("nodes/ptp", "clocks")),
    Trial("clocks/slips", _trial("clock-slips"), clocks.SLIPS),
    Trial("clocks/leaps", "tests/clocks/trials/leaps.yaml", clocks.LEAPS),
    Trial("clocks/cables", "tests/clocks/trials/cables.yaml", clocks.CABLES),
)

_FILES_UNITS = ("nodes/files", "replication", "storage")

FILES = (
    Trial(
        "files/trial",
        _trial("files"),
        (
            *files.MUTANTS,
            *files_others.DISCARDS,
            *files_others.IDS,
            *files_others.RANGES_WITHOUT_FAULTS,
            *files_others.LINKS,
            *start_mutants.MUTANTS,
        ),
        _FILES_UNITS,
    ),
    Trial("files/hosts", _trial("hosts"), files_others.ON_HOSTS, _FILES_UNITS),
    Trial("files/moving", _trial("moving"), files.MOVING, _FILES_UNITS),
    Trial("files/half-faults", _trial("files-half-faults")),
    Trial("files/paths", _trial("files-paths")),
    Trial("files/operators", _trial("files-operators"), files_operators.MUTANTS, _FILES_UNITS),
    Trial("files/slips", _trial("files-slips"), files_others.SLIPS, _FILES_UNITS),
    SeededTests(
        "files/transfers",
        ["nodes/files/test_transfers.py::test_random_operations_do_what_gnu_does_or_are_refused"],
        files_others.SLIPS,
    ),
    SeededTests(
        "files/cores",
        [
            "nodes/files/test_client_chance.py::test_what_was_put_is_there_whatever_was_lost",
            "nodes/files/test_leadership.py::test_a_leader_that_was_replaced_has_nothing_dropped_that_is_needed",
            "nodes/files/test_model.py::test_random_operations_do_what_they_do_to_a_dictionary",
            "nodes/files/test_names_at_random.py::test_the_namespace_says_what_the_model_says",
            "nodes/files/test_repair_planner.py::test_whatever_happens_in_which_order_all_is_well_in_the_end",
            "nodes/files/test_segments.py::test_a_store_of_segments_is_a_dictionary_that_outlives_crashes",
        ],
    ),
)

REPLICATION = (
    SeededTests(
        "replication/founders",
        ["replication/test_founders.py::test_whatever_the_launchers_said_and_whatever_fails_one_group_begins"],
        founder_mutants.MUTANTS,
    ),
    SeededTests(
        "replication/peers", ["replication/test_peers.py::test_whatever_goes_wrong_what_was_answered_is_there_once"]
    ),
    SeededTests(
        "replication/clients",
        ["replication/test_client_at_random.py::test_each_change_has_the_outcome_that_the_client_reports"],
    ),
    Exploration("replication/explorer", "tests.replication.explorer", membership.MUTANTS),
)

_RAFT_UNITS = ("nodes/raft", "nodes/kv", "replication", "storage")

RAFT = (
    Trial("raft/trial", _trial("raft"), (*kv.MUTANTS, bound_mutants.CUT_ANSWER), _RAFT_UNITS),
    Trial("raft/anew", _trial("raft"), kv_origins.RAFT, _RAFT_UNITS, bounds=kv_origins.SMALL_ANSWERS),
    Trial("raft/half-faults", _trial("raft-half-faults"), [half_fault_mutants.RAFT], _RAFT_UNITS),
    Trial("raft/transactions", _trial("transactions")),
    Trial("raft/restores", _trial("raft-restores")),
    Trial("raft/paths", _trial("raft-paths")),
    Trial("raft/operators", _trial("raft-operators"), kv_operators.RAFT, _RAFT_UNITS),
    Trial("raft/slips", _trial("raft-slips"), kv.SLIPS, _RAFT_UNITS),
    Trial("raft/users-bugs", "tests/replication/users_bugs/raft-users-bugs-trial.yaml", kv.USERS_BUGS, _RAFT_UNITS),
    SeededTests(
        "raft/cores",
        [
            "nodes/raft/test_at_random.py::test_a_group_stays_right_whatever_happens",
            "nodes/raft/test_at_random.py::test_a_group_stays_right_however_many_disks_are_damaged",
            "nodes/raft/test_storage.py::test_at_random_a_start_finds_what_was_promised",
            "nodes/raft/test_storage.py::test_at_random_damage_is_told_and_never_read_as_a_log",
        ],
    ),
    Exploration("raft/explorer", "tests.nodes.raft.explorer", raft.EXPLORED),
)

_PAXOS_UNITS = ("nodes/paxos", "nodes/kv", "replication", "storage")

PAXOS = (
    Trial("paxos/lesson", _trial("paxos")),
    Trial("paxos/kv", _trial("paxos-kv"), paxos_log.MUTANTS, _PAXOS_UNITS),
    Trial("paxos/anew", _trial("paxos-kv"), kv_origins.SHARED, _PAXOS_UNITS, bounds=kv_origins.SMALL_ANSWERS),
    Trial("paxos/roles", _trial("paxos-roles")),
    Trial("paxos/half-faults", _trial("paxos-half-faults"), [half_fault_mutants.PAXOS], _PAXOS_UNITS),
    Trial("paxos/restores", _trial("paxos-restores")),
    Trial("paxos/paths", _trial("paxos-paths")),
    Trial("paxos/operators", _trial("paxos-operators"), kv_operators.PAXOS, _PAXOS_UNITS),
    Trial("paxos/slips", _trial("paxos-slips"), kv.SLIPS, _PAXOS_UNITS),
    Trial("paxos/users-bugs", "tests/replication/users_bugs/paxos-users-bugs-trial.yaml", kv.USERS_BUGS, _PAXOS_UNITS),
    SeededTests(
        "paxos/cores",
        ["nodes/paxos/test_at_random.py::test_no_two_values_are_chosen_whatever_happens"],
        paxos_log.IN_CORES,
    ),
    SeededTests(
        "paxos/crashes",
        [
            "nodes/paxos/test_crashes.py::test_losses_doubles_disorder_and_crashes_never_make_two_values",
            "nodes/paxos/test_storage.py::test_at_random_a_start_finds_what_was_promised",
        ],
    ),
    Exploration("paxos/explorer", "tests.nodes.paxos.explorer", paxos.MUTANTS),
)

DURABLE = (
    Trial("durable/trial", _trial("durable"), (*durable.MUTANTS, bound_mutants.SECOND_READ), ["stateful/durable"]),
    SeededTests("durable/programs", ["stateful/durable/test_programs.py::test_a_program_means_the_same_in_each_shape"]),
    SeededTests(
        "durable/continuity", ["stateful/durable/test_continuity.py::test_crashes_and_partitions_degrade_nobody"]
    ),
)

_ENTITIES_UNITS = ("stateful/entities", "stateful/erasing", "stateful/workflows", "nodes/entities")

ENTITIES = (
    Trial("entities/trial", _trial("entities"), (*entities.MUTANTS, *entities.APART), _ENTITIES_UNITS),
    Trial("entities/alone", _trial("entities-alone"), [bound_mutants.FULL_PORTION], _ENTITIES_UNITS),
    Trial(
        "entities/half-faults",
        _trial("half-faults"),
        [half_fault_mutants.ENTITIES, entities.KEPT_BYTES],
        _ENTITIES_UNITS,
    ),
    Trial("entities/paths", _trial("entities-paths")),
    Trial("entities/sleep", _trial("entities-sleep"), entities.ASLEEP, _ENTITIES_UNITS),
    SeededTests(
        "entities/damage", ["stateful/entities/test_trials.py::test_one_damaged_disk_costs_three_copies_nothing"]
    ),
    SeededTests(
        "entities/moves", ["nodes/entities/test_placement.py::test_no_answered_record_is_lost_in_faults_and_moves"]
    ),
)

WORKFLOWS = (
    Simulation(
        "workflows/deploys",
        "tests.stateful.workflows.deploys.campaign",
        deploys.MUTANTS,
        ["stateful/workflows", "stateful/checks"],
    ),
    SeededTests(
        "workflows/crashes",
        [
            "stateful/workflows/test_crashes.py::test_the_same_for_any_seed",
            "stateful/workflows/test_crashes.py::test_a_kill_at_every_await_changes_no_result_and_no_effect",
        ],
    ),
    SeededTests(
        "workflows/tasks",
        [
            "stateful/workflows/test_task_programs.py::test_neither_a_crash_at_every_await_nor_the_loop_changes_a_program"
        ],
    ),
)

LIMITS = (
    Trial(
        "limits/trial",
        "tests/stateful/limits/trial/limits-trial.yaml",
        limits.MUTANTS,
        ["stateful/limits/test_ledger.py"],
    ),
    Trial("limits/copies", "tests/stateful/limits/trial/limits-copies-trial.yaml"),
)

FEEDS = (Trial("feeds/trial", "tests/stateful/feeds/trial/feeds-trial.yaml", feeds.MUTANTS, ["stateful/feeds"]),)

SQL = (
    SeededTests("sql/statements", ["stateful/sql/test_model.py::test_statements_agree_with_the_model"]),
    SeededTests(
        "sql/failovers",
        ["stateful/sql/test_model.py::test_each_key_comes_once_while_leaders_fail"],
        parameter="zactor_seed",
    ),
)

CAMPAIGNS = (
    *(*KERNEL, *VALUES, *LAUNCHERS, *BALANCER, *CLOCKS, *FILES, *REPLICATION, *RAFT, *PAXOS),
    *(*DURABLE, *ENTITIES, *WORKFLOWS, *LIMITS, *FEEDS, *SQL),
)
