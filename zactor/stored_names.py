"""The names under which zactor's own classes and functions are stored, wherever their modules lie today.

State, histories, shapes, exceptions, recordings and messages name a class by a module and a qualified name, and the
idempotency key of a step depends on the module of its function. These names must never change. So each writer asks
`stored_name`, and each reader asks `present_name`. Both follow the table `PLACES`.

A key of the table has two prefixes: the stored one, and the present one. Its text lists what follows both prefixes:
modules of a package, or classes of a module. `STORED=PRESENT` differs in that last part, too. The row of a class comes
before the row of its module.

When you move or rename a module or a class, change only the present side of its row in `PLACES`. A new module with a
class that can be stored gets a row. `tests/compatibility/test_stored_names.py` fails if you forget either.
"""

import functools
import importlib.util

_SHIPPED_FOLDER = __file__.rsplit("/", 2)[0] + "/nodes/"

PLACES = {
    ("nodes.balancer", "nodes.balancer"): (
        "actor backlog decisions demo_worker dialects drains external gateway isolation linked load messages"
        " policy_bugs pool returning workers workload"
    ),
    ("nodes.balancer.policies", "nodes.balancer.policies"): "consistent_hashing policy",
    ("nodes.entities", "nodes.entities"): (
        "blocks candidacy census committing condition copy copyfolder damage exchange fetching founder founding giving"
        " heartbeats invariants leader_store merging offline patches pilot placement placement_file purges reclaiming"
        " records recovery repair replica reports residue resizing reviews roster scrubbing sleeping steering storage"
        " table verdicts"
    ),
    ("nodes.entities.limit", "nodes.entities.limit"): "actor",
    ("nodes.files", "nodes.files"): "chunks cli cli_output invariants messages operations workload",
    ("nodes.files.chunkserver", "nodes.files.chunkserver"): (
        "actor binding chain chunkfiles copying inventory scrubbing segments segmentstore"
    ),
    ("nodes.files.clients", "nodes.files.clients"): (
        "chain_repair chunk_write cli_transfers client connect download fsck fsspec_deferred fsspec_file fsspec_fs"
        " fsspec_pairs localfiles metadata plans reader small_files splicing_user tar tar_checks transfers trees"
        " trial_model upload"
    ),
    ("nodes.files.metaserver", "nodes.files.metaserver"): (
        "actions actor comparing composing folder_snapshots health inodes join_choice known_servers leadership merging"
        " migrate open_files placement ranges reclaiming servers snapshots stored_files superblock sweeps tables tree"
    ),
    ("nodes.files.mount", "nodes.files.mount"): (
        "answers binding cut_writes filesystem local_file mount_point names protocol reading remote reservations"
    ),
    ("nodes.files.s3", "nodes.files.s3"): "access actor calls deletes errors head reads settings",
    ("nodes.gateway", "nodes.gateway"): "actor errors",
    ("nodes.gateway.asgi", "nodes.gateway.asgi"): "actor server settings",
    ("nodes.gateway.http", "nodes.gateway.http"): "actor shortcut",
    ("nodes.gateway.zeromq", "nodes.gateway.zeromq"): "actor protocol",
    ("nodes.hello", "nodes.hello"): "actor messages",
    ("nodes.kv", "nodes.kv"): (
        "backlog cli client connection export fenced items judges leasejudge leases load locks models operations"
        " snapshots store watches workload"
    ),
    ("nodes.ntp", "nodes.ntp"): (
        "client clockfilter hosts leaps messages packet plot responder selection server skew stamper system workload"
    ),
    ("nodes.paxos", "nodes.paxos"): (
        "acceptor actor ballots cli configs core decree leader member messages quorums regrouping storage workload"
    ),
    ("nodes.paxos.lesson", "nodes.paxos.lesson"): "actors messages workload",
    ("nodes.ptp", "nodes.ptp"): "actor announce bmca delay foreign_master gateway leaps messages packet",
    ("nodes.pubsub", "nodes.pubsub"): "actor",
    ("nodes.raft", "nodes.raft"): (
        "actor cli core invariants leader log members membership messages progress recovery storage workload"
    ),
    ("zactor", "zactor"): "actor backoff context declarations errors message supervision table topics units world",
    ("zactor.account", "zactor.account"): "expectations troubles witness",
    ("zactor.asyncio_actor", "zactor.sim.asyncio_actor"): "actor network packets ports socket_loop streams",
    ("zactor.classes", "zactor.classes"): "constructors handlers method_messages",
    ("zactor.cli", "zactor.cli"): "api asking client common node_reports replaying",
    ("zactor.cli", "zactor.launchers"): "why_facts prometheus",
    ("zactor.cli", "zactor.kubernetes"): "exportfiles",
    ("zactor.cli", "zactor.topology.plugins"): "system_copies",
    ("zactor.cli", "zactor.launchers.remote"): "takeover",
    ("zactor.cli", "zactor.live.interpreter"): "time_limit",
    ("zactor.cli", "zactor.cli.parsing"): "flags invocation selection typer_internals",
    ("zactor.cli", "zactor.cli.output"): "log_listing markdown replay_changes",
    ("zactor.cli.backups", "zactor.launchers.backup"): "saving=gaps",
    ("zactor.cli.campaigns", "zactor.cli.output.campaigns"): "changes",
    ("zactor.cli.campaigns", "zactor.trials.campaigns"): "seeds",
    ("zactor.cli.commands", "zactor.cli.commands"): "completion runs topology why",
    ("zactor.cli.commands.key", "zactor.launchers.key_store"): "_KeyStore=KeyStore",
    ("zactor.cli.commands", "zactor.clients"): "top=activity",
    ("zactor.cli.commands", "zactor.launchers"): "doctor key=key_store",
    ("zactor.cli.deploys", "zactor.cli.deploys"): "arguments deploying",
    ("zactor.cli.deploys", "zactor.deploys.planning"): "completing plain_up plan wanted",
    ("zactor.cli.watch", "zactor.deploys.watch"): "files orders",
    ("zactor.clients", "zactor.clients"): (
        "aio blocking connection node_states run_calls streams subscriptions topology_client tracebacks"
    ),
    ("zactor.clients", "zactor.stateful.durable"): "state_copies=client",
    ("zactor.clients", "zactor.stateful.entities"): "entities=client",
    ("zactor.clients", "zactor.stateful.erasing"): "erasing=client erasure=outcomes",
    ("zactor.clients", "zactor.stateful.feeds"): "feeds=client",
    ("zactor.clients", "zactor.stateful.workflows"): "workflows=client",
    ("zactor.clients.sql", "zactor.stateful.sql"): (
        "cells comparisons database engine functions numbers origins result rewriting scanning statement tables"
        " unpacking"
    ),
    ("zactor.clocks", "zactor.clocks"): "bounds clock kalman leaps paths status steps",
    ("zactor.contracts", "zactor.kernel.contracts"): "inputs model",
    ("zactor.debug", "zactor.debug.changes"): "changes snapshot_texts snapshots",
    ("zactor.debug", "zactor.debug.runs"): (
        "clocks coverage dead_letters diff join messages process_ends requests run run_message sightings sim_info"
        " spans verdicts"
    ),
    ("zactor.debug", "zactor.debug.display"): "commands diagram_steps envelopes packet_texts",
    ("zactor.debug", "zactor.debug"): "crashes",
    ("zactor.debug", "zactor.debug.replays"): "log_fields outcome surroundings watch whatif",
    ("zactor.debug", "zactor.logs.reading"): "runlog",
    ("zactor.debug.capture", "zactor.logs.capture"): "listeners records",
    ("zactor.debug.diagnosis", "zactor.debug.diagnosis"): "causes facts findings history",
    ("zactor.debug.profile", "zactor.debug.profile"): "gathering model resources",
    ("zactor.debug.request", "zactor.debug.request"): "arrival delays model processes summary turns",
    ("zactor.durability", "zactor.stateful.durable"): (
        "attempt_hooks attempts attributes client_sessions commits context continuity delivery draining durable_asks"
        " entries export idempotency idempotent_answers journal_state journaled journals kept_shapes=kept_conversion"
        " kept_values kinds library_errors lost_steps messages migration opening operating ordered_sessions outbox"
        " outcomes parked published receiving session shell state_store step_jobs step_runner steps store"
        " stored_errors strikes timers"
    ),
    ("zactor.durability", "zactor.stateful.erasing"): "erased_answers=answers",
    ("zactor.durability", "zactor.stateful.introspection"): "step_functions",
    ("zactor.durability.feeds", "zactor.stateful.feeds"): "emitter feed messages readers writing",
    ("zactor.durability.permits", "zactor.stateful.limits"): "background gate holder lines messages process threads",
    ("zactor.durability.scans", "zactor.stateful.introspection"): "outlines",
    ("zactor.durability.scans", "zactor.stateful.sql.scans"): "messages pages",
    ("zactor.entities", "zactor.stateful.entities"): (
        "copies entity messages operating outboxes recorded replay rows runtime shard store strikes subscriber timers"
        " whatif"
    ),
    ("zactor.entities", "zactor.stateful.erasing"): "erased_steps=steps erasures purge_messages=messages",
    ("zactor.entities", "zactor.stateful.feeds"): "feeds=shard_feeds",
    ("zactor.entities", "zactor.stateful.sql"): "scanning=shard_pages",
    ("zactor.home", "zactor.live.home"): "client_keys folders keyfile",
    ("zactor.introspection", "zactor.system.introspection"): "bytecode source_uses",
    ("zactor.jobs", "zactor"): "cron",
    ("zactor.jobs", "zactor.stateful.limits"): "limit=link",
    ("zactor.judges", "zactor.judges"): (
        "counterexample history linearizability models remarks roles search subjects verdict workload"
    ),
    ("zactor.judges.transactions", "zactor.judges.transactions"): (
        "cycles graph isolation lists unread versions workload"
    ),
    ("zactor.kernel", "zactor.kernel"): "addresses cell envelopes events hooks scheduler",
    ("zactor.kernel.actors", "zactor.kernel.actors"): "awaiting dispatcher left_threads topology_stamp waits",
    ("zactor.kernel.asking", "zactor.kernel.asking"): "mapping numbered",
    ("zactor.kernel.connections", "zactor.kernel.connections"): "fragments lane link loans rights window",
    ("zactor.kernel.delivery", "zactor.kernel.delivery"): "backlogs busy deferring peers release_check",
    ("zactor.kernel.formats", "zactor.kernel.formats"): "layouts machine_calls matching reports type_tables wire work",
    ("zactor.kernel.queries", "zactor.kernel.queries"): "capacity describing descriptions inspection",
    ("zactor.kernel.streaming", "zactor.kernel.streaming"): "stream_parts",
    ("zactor.kernel.topics", "zactor.kernel.topics"): "missed publishing subscribing",
    ("zactor.kubernetes", "zactor.kubernetes"): "inside kubectl launcher layout manifests",
    ("zactor.launchers", "zactor.deploys.rollout"): "changes changing resizer",
    ("zactor.launchers", "zactor.launchers"): "control forkserver launch local process_state processes stops",
    ("zactor.launchers.backup", "zactor.launchers.backup"): "archive forms hold schedule transfer",
    ("zactor.launchers.releases", "zactor.deploys.releases"): "gathering running store",
    ("zactor.launchers.remote", "zactor.launchers.remote"): "engine fetch paths protocol shipping sources ssh stream",
    ("zactor.launchers.state", "zactor.launchers.state"): "custodian files memory plan",
    ("zactor.launchers.terminal", "zactor.launchers.terminal"): "writer",
    ("zactor.live", "zactor.live"): "assignment book faults prepared",
    ("zactor.live", "zactor.live.state"): "cow_snapshot stamps",
    ("zactor.live", "zactor.live.ports"): "datagrams listeners port_connections port_frames port_readers",
    ("zactor.live", "zactor.live.output"): "speakers telemetry",
    ("zactor.live", "zactor.live.monitoring"): "stalls vitals watchdog",
    ("zactor.live.net", "zactor.live.net"): "curve ipc tcp_monitor zmtp",
    ("zactor.machines", "zactor.replication.machines"): "adapter definitions machine snapshots",
    ("zactor.plugins", "zactor.topology.plugins"): "apart clashes import_path import_scan libraries registry",
    ("zactor.plugins", "zactor.deploys.code"): "kept_code",
    ("zactor.recording", "zactor.recording"): (
        "boundlogs entities extract fields file handlers machines objects scan search values vitals"
    ),
    ("zactor.replication", "zactor.replication.requests"): "batches reads replica session_records sessions",
    ("zactor.replication", "zactor.replication.members"): (
        "bootstrap doubts followed identity lineage lineage_guard membership regrouping resizing restarting"
    ),
    ("zactor.replication", "zactor.replication.clients"): "client",
    (
        "zactor.replication",
        "zactor.replication.guards",
    ): "comparing fingerprints lending machine_guard proofs results witness",
    ("zactor.replication", "zactor.replication.consensus"): "coretimer election_log health inflight laggards peering",
    ("zactor.replication", "zactor.replication"): "driver member messages statemachine",
    ("zactor.replication", "zactor.replication.log"): (
        "log_comparison log_pages logfiles restoring saving snapshot_transfer snapshots"
    ),
    ("zactor.sansio", "zactor.sansio"): "effects shell",
    ("zactor.servers", "zactor.servers"): "replies stateful_routes",
    ("zactor.servers.http", "zactor.servers.http"): "connection readers rules server",
    ("zactor.sim", "zactor.sim.results"): "bundle failure shrink tally",
    ("zactor.sim", "zactor.sim.faults"): "damage operator procedures swarm targets timelines",
    ("zactor.sim", "zactor.sim"): "disk holding launcher network paths runner virtual world",
    ("zactor.sim", "zactor.sim.guards"): "effects escapes programs shared_variables stored_functions",
    ("zactor.sim", "zactor.sim.calls"): "stand_ins waiting_steps",
    ("zactor.sim.faultless", "zactor.sim.faultless"): "course outcomes rest",
    ("zactor.sim.light", "zactor.sim.light"): "world",
    ("zactor.sim.search", "zactor.sim.search"): "adversary holds seed short_runs storm tactics weather",
    ("zactor.stateful.checks", "zactor.stateful.checks"): "cli run_files runs_verdict stored_state",
    ("zactor.stateful.durable", "zactor.stateful.durable"): "class_tensors homefiles retries step_traces",
    ("zactor.stateful.entities", "zactor.stateful.entities"): "published_progress remembered shard_files",
    ("zactor.stateful.entities.routing", "zactor.stateful.entities.routing"): "leader_watch node_routes",
    ("zactor.stateful.erasing", "zactor.stateful.erasing"): "purge_list purged_runs",
    ("zactor.stateful.holds", "zactor.stateful.holds"): "messages",
    ("zactor.stateful.introspection", "zactor.stateful.introspection"): "lambda_forms",
    ("zactor.stateful.limits", "zactor.stateful.limits"): "ledger order rows",
    ("zactor.stateful.sql", "zactor.stateful.sql"): "paths",
    ("zactor.stateful.workflows", "zactor.stateful.workflows"): (
        "cli_many cli_runs differences run_filter run_trace schedules shard_schedules value_migration"
    ),
    ("zactor.stateful.workflows.agents", "zactor.stateful.workflows.agents"): "call_records operations transcripts",
    ("zactor.stateful.workflows.viewer", "zactor.stateful.workflows.viewer"): "run_details run_list",
    ("zactor.storage", "zactor.storage"): "disk durable_states journal length setbacks statefolder tar_reader",
    ("zactor.system", "zactor.system"): "buffer_pool processes sockets stacks",
    ("zactor.testing", "zactor.testing"): (
        "faults held invariants probe s3 stage stateful_nodes story timers trials unasked unexplained"
    ),
    ("zactor.topology", "zactor.topology.plugins"): "settings",
    ("zactor.topology", "zactor.topology"): (
        "blanking build diagnostics environment facts graph loading model placement read resizes sharding source trials"
    ),
    ("zactor.tracing", "zactor.telemetry"): "current",
    ("zactor.trials", "zactor.trials"): "causes chaos coverage recorded_sim story",
    ("zactor.upgrades", "zactor.deploys.checks"): "code_check deploy_steps machine_check new_code state_checks",
    ("zactor.values", "zactor.values.arrays"): "array_pieces",
    ("zactor.values", "zactor.values.storing"): "changes members renames sent_changes stored",
    ("zactor.values", "zactor.values.types"): "classes fields models shapes type_descriptions",
    ("zactor.values", "zactor.values.input"): "converting",
    ("zactor.values", "zactor.values.texts"): "event_names",
    ("zactor.values", "zactor.values.wire"): "plain",
    ("zactor.values", "zactor.values.secrets"): "secret",
    ("zactor.view", "zactor.view"): "pages",
    ("zactor.workflows", "zactor.stateful.feeds"): "run_feed",
    ("zactor.workflows", "zactor.stateful.introspection"): "signals user_code",
    ("zactor.workflows", "zactor.stateful.sql"): "run_columns",
    ("zactor.workflows", "zactor.stateful.workflows"): (
        "arguments arrivals awaiting callers calls checking driver effects ending execution handlers history"
        " limits=capacity messages queries recorded_state result_types retrying run_loop run_state run_values run_view"
        " stored_runs turns workflow"
    ),
    ("zactor.workflows.agents", "zactor.stateful.workflows.agents"): (
        "approved capability defaults messages options replay_checks running shown steps waiting"
    ),
    ("zactor.workflows.loop", "zactor.system.introspection"): "frames",
    ("zactor.workflows.loop", "zactor.sansio.loop"): "driven set_order tasks",
    ("zactor.workflows.loop", "zactor.stateful.workflows"): "backports",
}
"""The name that is written, and where the module or the class is today."""

ALIASES = {
    ("nodes.balancer", "nodes.balancer"): "gate=gateway known_workers=returning worker=demo_worker",
    ("nodes.balancer.core", "nodes.balancer.backlog"): "BalancerSettings Settings=BalancerSettings",
    ("nodes.balancer.core", "nodes.balancer.decisions"): (
        "BalancerReady Note=WorkerEvent Ready=BalancerReady WorkerEvent"
    ),
    ("nodes.balancer.core", "nodes.balancer.pool"): "Places",
    ("nodes.balancer.dialects", "nodes.balancer.dialects"): "Said=WorkerCommand",
    ("nodes.balancer.external", "nodes.balancer.returning"): "KnownWorker",
    ("nodes.balancer.gate", "nodes.balancer.external"): "Beat",
    ("nodes.balancer.gateway", "nodes.balancer.external"): "Beat",
    ("nodes.balancer.load", "nodes.balancer.load"): "Load=LoadGenerator",
    ("nodes.balancer.messages", "nodes.balancer.messages"): "Report=BalancerReport",
    ("nodes.balancer.messages", "zactor.errors"): "DeadlineExceeded WorkerLost",
    ("nodes.balancer.worker", "nodes.balancer.demo_worker"): "Worker=DemoWorker",
    ("nodes.entities.limit", "zactor.stateful.limits"): "ledger order rows",
    ("nodes.entities.placement", "nodes.entities.placement_file"): "WriteMemory",
    ("nodes.entities.placement", "nodes.entities.reviews"): "ReviewPlacement",
    ("nodes.files", "nodes.files.chunkserver"): "copying segments server=actor",
    ("nodes.files", "nodes.files.clients"): (
        "fileobjects=fsspec_file folders=trees local=localfiles names=metadata opened=fsspec_file"
    ),
    ("nodes.files", "nodes.files.metaserver"): (
        "former=migrate inodes metadata=actor placement reign=leadership snapshots tables"
    ),
    ("nodes.files.archive", "nodes.files.clients.tar"): "Moved=ArchiveReport",
    ("nodes.files.chaining", "nodes.files.chunkserver.chain"): "Neighbour=Successor",
    ("nodes.files.check", "nodes.files.clients.fsck"): "Checked=CheckReport Examined=ChunkCopies",
    ("nodes.files.chunkfiles", "nodes.files.chunkserver.chunkfiles"): "Partial=PartialChunk",
    ("nodes.files.chunkserver.actor", "nodes.files.chunkserver.binding"): "Binding",
    ("nodes.files.chunkserver.chain", "nodes.files.chunkserver.chain"): "Neighbour=Successor",
    ("nodes.files.chunkserver.chunkfiles", "nodes.files.chunkserver.chunkfiles"): "Partial=PartialChunk",
    ("nodes.files.chunkserver.inventory", "nodes.files.chunkserver.inventory"): "SegmentChunk=ChunkLocation",
    ("nodes.files.chunkserver.segmentstore", "nodes.files.chunkserver.segmentstore"): (
        "Copied=MergedRecord Growing=UnsealedSegment"
    ),
    ("nodes.files.clients.fsck", "nodes.files.clients.fsck"): "Checked=CheckReport Examined=ChunkCopies",
    ("nodes.files.clients.fsspec_fs", "nodes.files.clients.fsspec_fs"): "Plain=StrippedPath",
    ("nodes.files.clients.small_files", "nodes.files.clients.small_files"): "Unused=StashedPut",
    ("nodes.files.clients.tar", "nodes.files.clients.tar"): "Moved=ArchiveReport",
    ("nodes.files.clients.upload", "nodes.files.clients.chain_repair"): "CopiesLost",
    ("nodes.files.clients.upload", "nodes.files.clients.chunk_write"): "ChunkWrite PendingFrame",
    ("nodes.files.download", "nodes.files.clients.download"): "Request=PieceRequest",
    ("nodes.files.filesystem", "nodes.files.clients.fsspec_fs"): "Plain=StrippedPath",
    ("nodes.files.folders", "nodes.files.clients.trees"): "Problem=PathProblem Report=TreeReport",
    ("nodes.files.former", "nodes.files.metaserver.migrate"): "Batch=FormerBatch",
    ("nodes.files.holdings", "nodes.files.chunkserver.inventory"): "Place=ChunkLocation SealedChunk=ChunkLocation",
    ("nodes.files.inodes", "nodes.files.metaserver.inodes"): "Verdict=ChunkVerdict",
    ("nodes.files.keeper", "nodes.files.metaserver.actions"): "Copy Drop ListHeld PutAside",
    ("nodes.files.messages", "nodes.files.messages"): "Held=HeldChunk",
    ("nodes.files.metadata", "nodes.files.metaserver.leadership"): "Act Work",
    ("nodes.files.metaserver.namespace", "nodes.files.metaserver.inodes"): "ChunkScan",
    ("nodes.files.metaserver.open_files", "nodes.files.metaserver.open_files"): "Freed=FreedChunk",
    ("nodes.files.metaserver.sweeps", "nodes.files.metaserver.comparing"): "Comparison",
    ("nodes.files.metaserver.sweeps", "nodes.files.metaserver.known_servers"): "KnownServer",
    ("nodes.files.metaserver.tables", "nodes.files.metaserver.tables"): (
        "Described=FileInodeWithAttributes File=FileInode Stored=StoredChunk"
    ),
    ("nodes.files.metaserver.tree", "nodes.files.metaserver.tree"): "Spot=ResolvedPath",
    ("nodes.files.namespace", "nodes.files.metaserver.inodes"): "Scan=ChunkScan",
    ("nodes.files.placement", "nodes.files.metaserver.placement"): "Candidate=ServerCandidate",
    ("nodes.files.reign", "nodes.files.metaserver.leadership"): "Look=SurveyServer",
    ("nodes.files.s3.actor", "nodes.files.s3.actor"): "S3Door=S3Actor",
    ("nodes.files.s3.calls", "nodes.files.s3.calls"): "Call=S3Call",
    ("nodes.files.s3.head", "nodes.files.s3.head"): "Head=RequestHead",
    ("nodes.files.s3.settings", "nodes.files.s3.settings"): "DoorSettings=S3Settings",
    ("nodes.files.segments", "nodes.files.chunkserver.segments"): "Entry=SegmentRecord Found=SegmentContent",
    ("nodes.files.segmentstore", "nodes.files.chunkserver.segmentstore"): "Copied=MergedRecord Growing=UnsealedSegment",
    ("nodes.files.server", "nodes.files.chunkserver.binding"): "Binding",
    ("nodes.files.servers", "nodes.files.metaserver.servers"): "Load=ServerLoad Server=ServerRecord",
    ("nodes.files.small", "nodes.files.clients.small_files"): "Unused=StashedPut",
    ("nodes.files.snapshots", "nodes.files.metaserver.snapshots"): "FirstPart=NamespaceHead Head=NamespaceHead",
    ("nodes.files.tables", "nodes.files.metaserver.tables"): (
        "Described=FileInodeWithAttributes File=FileInode Folder=FolderInode Link=SymlinkInode Stored=StoredChunk"
    ),
    ("nodes.files.tree", "nodes.files.metaserver.tree"): "Spot=ResolvedPath",
    ("nodes.files.upload", "nodes.files.clients.chain_repair"): "CopiesLost Lost=CopiesLost",
    ("nodes.files.upload", "nodes.files.clients.chunk_write"): "ChunkWrite Frame=PendingFrame",
    ("nodes.files.writes", "nodes.files.metaserver.open_files"): "Freed=FreedChunk Place=ChunkPlace Put=OpenPut",
    ("nodes.gateway.asgi", "nodes.gateway.asgi"): "proxies=settings",
    ("nodes.hello.actor", "nodes.hello.actor"): "Caller=GreetingCaller",
    ("nodes.kv", "nodes.kv"): "saving=export",
    ("nodes.kv.judges", "nodes.kv.judges"): "Change=ValueChange",
    ("nodes.kv.leases", "nodes.kv.leases"): "Held=StoredLease",
    ("nodes.kv.load", "nodes.kv.load"): "Load=LoadSettings Measured=LoadResult",
    ("nodes.kv.models", "nodes.kv.models"): "State=ModelState",
    ("nodes.kv.saving", "nodes.kv.export"): "Head=FirstLine Line=ExportLine",
    ("nodes.kv.snapshots", "nodes.kv.snapshots"): "FirstPart=StoreHead Head=StoreHead Restored=SnapshotContent",
    ("nodes.ntp.client", "nodes.ntp.client"): "Client=NtpClient",
    ("nodes.ntp.client", "nodes.ntp.leaps"): "Leap",
    ("nodes.ntp.client", "nodes.ntp.skew"): "MeasureOn",
    ("nodes.ntp.packet", "nodes.ntp.packet"): "Malformed=BadNtpPacket",
    ("nodes.ntp.selection", "nodes.ntp.selection"): "Verdict=Selection",
    ("nodes.ntp.server", "nodes.ntp.server"): "Server=NtpServer",
    ("nodes.ntp.system", "nodes.ntp.system"): "Event=ClockEvent",
    ("nodes.paxos.acceptor", "nodes.paxos.acceptor"): "Memory=AcceptorState",
    ("nodes.paxos.actor", "nodes.paxos.actor"): "Learner=LearnerReplica Peer=PaxosPeer",
    ("nodes.paxos.core", "nodes.paxos.core"): "Ready=PaxosReady Save=PaxosSave Settings=PaxosSettings",
    ("nodes.paxos.leader", "nodes.paxos.leader"): "Progress=AcceptorProgress",
    ("nodes.paxos.member", "nodes.paxos.member"): "Member=PaxosMember",
    ("nodes.paxos.messages", "nodes.paxos.messages"): "PeerStatus=PaxosStatus",
    ("nodes.paxos.storage", "nodes.paxos.storage"): (
        "Begin=PaxosJournalHead Head=PaxosHead Recovered=PaxosDiskState Written=PaxosRecord"
    ),
    ("nodes.paxos.workload", "nodes.paxos.workload"): "Restless=PaxosOperator",
    ("nodes.ptp.actor", "nodes.ptp.actor"): "Clock=PtpClock",
    ("nodes.ptp.announce", "nodes.ptp.announce"): "Defaults=DefaultDataSet",
    ("nodes.ptp.delay", "nodes.ptp.delay"): "Measured=DelayMeasurement",
    ("nodes.ptp.packet", "nodes.ptp.packet"): "Foreign=ForeignPtpPacket Malformed=BadPtpPacket",
    ("nodes.pubsub.actor", "nodes.pubsub.actor"): "Door=PubSubGateway Speaker=PubSocket",
    ("nodes.raft.actor", "nodes.raft.actor"): "Peer=RaftPeer",
    ("nodes.raft.actor", "nodes.raft.membership"): "ClaimName",
    ("nodes.raft.core", "nodes.raft.core"): "Ready=RaftReady Save=RaftSave Settings=RaftSettings",
    ("nodes.raft.messages", "nodes.raft.messages"): "Kind=EntryType PeerStatus=RaftStatus",
    ("nodes.raft.messages", "zactor.replication.messages"): "Survived",
    ("nodes.raft.progress", "nodes.raft.progress"): "State=ProgressState",
    ("nodes.raft.replay", "nodes.raft.recovery"): "Written=RaftRecord",
    ("nodes.raft.storage", "nodes.raft.storage"): "Begin=RaftJournalHead Head=RaftHead Recovered=RaftDiskState",
    ("nodes.raft.workload", "nodes.raft.workload"): "Restless=RaftOperator",
    ("zactor", "zactor"): "door=context",
    ("zactor", "zactor.clients"): "async_client=aio joined=connection",
    ("zactor", "zactor.clocks"): "clock clockstatus=status",
    ("zactor", "zactor.judges"): "workload",
    ("zactor", "zactor.kernel"): "cell",
    ("zactor", "zactor.kernel.formats"): "layouts wire",
    ("zactor", "zactor.replication"): "statemachine",
    ("zactor", "zactor.sansio"): "effects shell",
    ("zactor", "zactor.storage"): "journal statefolder",
    ("zactor.actor", "zactor.classes.handlers"): "Handler",
    ("zactor.actor", "zactor.declarations"): "Description Link=ActorLink Need Placed=NodeConfig Setting",
    ("zactor.cli", "zactor.cli"): "effects=invocation log_sources=log_listing metrics=prometheus",
    ("zactor.cli", "zactor.cli.commands"): "doctor top",
    ("zactor.cli", "zactor.stateful.checks"): "run_files runs_verdict",
    ("zactor.cli.commands.why", "zactor.debug.diagnosis.history"): "NodeHistory",
    ("zactor.cli.completion", "zactor.cli.commands.completion"): "Line=CompletionLine",
    ("zactor.cli.runs", "zactor.cli.commands.runs"): "About=RunSummary",
    ("zactor.cli.take", "zactor.cli.takeover"): "Left=OrphanedRun",
    ("zactor.cli.takeover", "zactor.cli.takeover"): "Left=OrphanedRun",
    ("zactor.cli.top", "zactor.cli.commands.top"): "Look=RunSample Row=TopRow",
    ("zactor.cli.why", "zactor.debug.diagnosis.history"): "History=NodeHistory NodeHistory",
    ("zactor.client", "zactor.clients.aio"): "ClientClosed",
    ("zactor.clients", "zactor.servers.http"): (
        "httpconnection=connection httpreaders=readers httprules=rules httpserver=server"
    ),
    ("zactor.clients.httpserver", "zactor.servers.http.rules"): "HttpFault",
    ("zactor.clocks.estimator", "zactor.clocks.bounds"): "Exchange",
    ("zactor.debug", "zactor.debug"): "trialnote=sim_info",
    ("zactor.debug", "zactor.recording"): "code=handlers objects recording=file story=extract values",
    ("zactor.debug.losses", "zactor.debug.dead_letters"): "Loss=DeadLetter",
    ("zactor.debug.objects", "zactor.recording.objects"): "Unfrozen=NotRecordable",
    ("zactor.debug.replay", "zactor.debug.outcome"): "Difference Differs Outcome=ReplayOutcome Stopped",
    ("zactor.debug.run", "zactor.debug.run"): "Node=RunNode",
    ("zactor.debug.scan", "zactor.recording.scan"): (
        "About=RecordingFacts Head=SegmentHead Published=PublishedTo Recorded=RecordedNode Row=MessageRow"
    ),
    ("zactor.debug.spans", "zactor.debug.spans"): "Line=LogMark",
    ("zactor.debug.story", "zactor.recording.extract"): "Doubt=Damage Fed=RecordedInput Known=RecordedOutput",
    ("zactor.debug.trialnote", "zactor.debug.sim_info"): "Placed=SimProcessInfo",
    ("zactor.debug.values", "zactor.recording.values"): "Lost=LostValue Unkept=ElidedBytes",
    ("zactor.debug.whatif", "zactor.debug.whatif"): "Deed=WhatIfEffect",
    ("zactor.declarations", "zactor.classes.handlers"): "Handler",
    ("zactor.door", "zactor.context"): "Time=ClusterClock",
    ("zactor.durability.aside", "zactor.durability.parked"): "SetAside=ParkedMessage",
    ("zactor.durability.feeds", "zactor.durability.feeds"): "offsets=feed",
    ("zactor.durability.permits", "zactor.durability.permits"): "limit_clock=holder",
    ("zactor.durability.shell", "zactor.durability.context"): "NoRoom",
    ("zactor.durability.step_runner", "zactor.durability.step_jobs"): "StepEnded StepJob",
    ("zactor.durability.store", "zactor.durability.store"): "Store=DurableStore",
    ("zactor.entities", "zactor.durability"): "sessions=ordered_sessions",
    ("zactor.entities", "zactor.entities"): "queued_steps=timers",
    ("zactor.entities.copies", "zactor.replication.resizing"): "StepAside",
    ("zactor.estimator", "zactor.clocks.bounds"): "Exchange",
    ("zactor.introspection", "zactor.introspection"): "step_uses=source_uses",
    ("zactor.journal", "zactor.storage.journal"): "Scan=JournalScan",
    ("zactor.judges.history", "zactor.judges.history"): "Recorded=HistoryFile",
    ("zactor.judges.search", "zactor.judges.search"): "Item=SearchItem Shown=CallFacts",
    ("zactor.kernel", "zactor.kernel.actors"): "awaiting",
    ("zactor.kernel", "zactor.kernel.asking"): "mapping",
    ("zactor.kernel", "zactor.kernel.connections"): "link rights",
    ("zactor.kernel", "zactor.kernel.delivery"): "peers",
    ("zactor.kernel", "zactor.kernel.formats"): "layouts wire",
    ("zactor.kernel", "zactor.kernel.queries"): "capacity describing descriptions",
    ("zactor.kernel", "zactor.kernel.streaming"): "stream_parts",
    ("zactor.kernel", "zactor.kernel.topics"): "audience=publishing subscribing",
    ("zactor.kernel.actors", "zactor.stateful.entities.routing"): "leader_watch",
    ("zactor.kernel.asking", "zactor.stateful.entities.routing"): "routed=node_routes",
    ("zactor.kernel.formats.layouts", "zactor.kernel.formats.matching"): "LayoutMismatch",
    ("zactor.kernel.layouts", "zactor.kernel.formats.matching"): "LayoutMismatch",
    ("zactor.kernel.link", "zactor.kernel.connections.link"): (
        "Lost=SessionLost Met=SessionBegun Say=ControlFrame Us=LocalIdentity"
    ),
    ("zactor.kernel.peers", "zactor.kernel.delivery.peers"): "Entry=ProcessEntry",
    ("zactor.kernel.subscribing", "zactor.kernel.topics.subscribing"): "Feed=SubscriptionFeed",
    ("zactor.kernel.topics", "zactor.kernel.topics"): "audience=publishing",
    ("zactor.kernel.wire", "zactor.kernel.formats.wire"): "Route=ConnectionRoute",
    ("zactor.kubernetes", "zactor.cli"): "leftovers=exportfiles",
    ("zactor.kubernetes", "zactor.kubernetes"): "gateways=layout switchboard=launcher",
    ("zactor.launchers", "zactor.home"): "folders keyhome=keyfile",
    ("zactor.launchers", "zactor.launchers"): "member=process_state prepared=forkserver",
    ("zactor.launchers", "zactor.launchers.backup"): "saves=archive",
    ("zactor.launchers", "zactor.launchers.remote"): "hosts=engine session=stream sources",
    ("zactor.launchers.changes", "zactor.launchers.changes"): "Change=NodeChange",
    ("zactor.launchers.chaos", "zactor.trials.chaos"): "Found=ChaosResult",
    ("zactor.launchers.control", "zactor.launchers.control"): (
        "Done=ControlDone Down=DownRequest Fault=FaultRequest Plan=ChangePlan Revoke=RevokeRequest Taken=SnapshotNumber"
    ),
    ("zactor.launchers.desk", "zactor.launchers.remote.protocol"): (
        "Greet=AgentHello Kept=ProcessRecord Met=AgentWelcome Order=AgentCommand Word=AgentEvent"
    ),
    ("zactor.launchers.fetch", "zactor.launchers.remote.fetch"): "Part=FilePart Request=FetchRequest",
    ("zactor.launchers.folders", "zactor.home.folders"): "Lock=LockFile",
    ("zactor.launchers.hosts", "zactor.launchers.remote.engine"): "Survey=HostSurvey",
    ("zactor.launchers.member", "zactor.launchers.process_state"): "Outcome=RequestOutcome",
    ("zactor.launchers.places", "zactor.launchers.backup.transfer"): "Task=TransferRequest",
    ("zactor.launchers.remote", "zactor.launchers.remote"): "scan=shipping",
    ("zactor.launchers.run", "zactor.home.folders"): "Busy",
    ("zactor.launchers.run", "zactor.launchers.processes"): "StartFailed",
    ("zactor.launchers.saves", "zactor.launchers.backup.archive"): "End=SaveTrailer",
    ("zactor.layouts", "zactor.kernel.formats.matching"): "Misfit=LayoutMismatch",
    ("zactor.live", "zactor.cli.commands"): "library=doctor",
    ("zactor.live", "zactor.live"): "image=cow_snapshot stacks=watchdog",
    ("zactor.live", "zactor.live.net"): "keys=curve zmtp",
    ("zactor.live", "zactor.stateful.durable"): "homefiles",
    ("zactor.live.calls", "zactor.world"): "CallCancelled",
    ("zactor.live.host", "zactor.live.assignment"): "Assignment Command Report=ProcessReport",
    ("zactor.live.net", "zactor.cli.commands"): "zmq_info=doctor",
    ("zactor.live.process", "zactor.live.assignment"): "Assignment Command ProcessReport",
    ("zactor.live.world", "zactor.live.book"): "Book BookEntry",
    ("zactor.live.world", "zactor.world"): "CallCancelled",
    ("zactor.neighbours", "zactor.kernel.delivery.peers"): "Entry=ProcessEntry",
    ("zactor.replication", "zactor.replication"): "exchange=snapshot_transfer founding=bootstrap",
    ("zactor.replication.batches", "zactor.replication.batches"): "Batch=CommandBatch",
    ("zactor.replication.client", "zactor.errors"): "OutcomeUnknown",
    ("zactor.replication.forming", "zactor.replication.identity"): "Here=PeerIdentity Known=PeerMemory",
    ("zactor.replication.member", "zactor.replication.coretimer"): "Tick",
    ("zactor.replication.member", "zactor.replication.member"): "Host=ServingMember",
    ("zactor.replication.member", "zactor.replication.regrouping"): "FollowNodes",
    ("zactor.replication.replica", "zactor.replication.replica"): "Change=PendingChange",
    ("zactor.replication.sessions", "zactor.replication.session_records"): (
        "Changed Ended Founded Opened Own PART_SIZE Part=SessionPart Recovered Rest SealedRest SessionPart Skipped"
    ),
    ("zactor.replication.snapshots", "zactor.replication.snapshots"): "End=SnapshotTrailer",
    ("zactor.sim", "zactor.introspection"): "step_uses=source_uses",
    ("zactor.sim.disk", "zactor.sim.disk"): "Content=CachedFile",
    ("zactor.sim.runner", "zactor.sim.runner"): "Plan=SeedPlan Result=SeedResult",
    ("zactor.sim.search.seed", "zactor.sim.search.short_runs"): "ShortRun",
    ("zactor.stateful.durable", "zactor.durability"): (
        "client_sessions commits export journals outbox shell step_runner"
    ),
    ("zactor.stateful.entities", "zactor.entities"): "outboxes runtime shard timers",
    ("zactor.stateful.entities.routing", "zactor.stateful.entities.routing"): "routed=node_routes",
    ("zactor.stateful.feeds", "zactor.durability.feeds"): "feed",
    ("zactor.stateful.limits", "zactor.durability.permits"): "holder lines",
    ("zactor.stateful.workflows", "zactor.workflows"): "driver",
    ("zactor.statemachine", "zactor.replication.statemachine"): "Told=WatchAnswer",
    ("zactor.topology", "zactor.topology"): "interfaces=facts",
    ("zactor.topology.model", "zactor.topology.model"): "Node=NodeSpec",
    ("zactor.topology.settings", "zactor.topology.settings"): "Problem=SettingProblem",
    ("zactor.topology.source", "zactor.topology.source"): "Tree=SourceTree",
    ("zactor.topology.trials", "zactor.topology.trials"): "Kind=FaultType",
    ("zactor.upgrades", "zactor.stateful.checks"): "rewriting=cli run_files runs_verdict stored_state",
    ("zactor.upgrades", "zactor.upgrades"): "unknown_messages=deploy_steps",
    ("zactor.values.stored", "zactor.values.plain"): "Unkeepable",
    ("zactor.values.words", "zactor.values.converting"): "WrongValueError",
    ("zactor.view", "zactor.stateful.workflows.viewer"): "run_details run_list",
    ("zactor.view.diagram", "zactor.debug.diagram_steps"): "DiagramStep Step=DiagramStep",
    ("zactor.wire", "zactor.kernel.formats.wire"): "Route=ConnectionRoute",
    ("zactor.workflows", "zactor.workflows"): "backlog=arrivals outputs=turns",
    ("zactor.workflows.execution", "zactor.stateful.workflows.differences"): "RunDiffers UnreadableRun",
    ("zactor.workflows.execution", "zactor.workflows.ending"): "ContinueAsNew",
    ("zactor.workflows.run_values", "zactor.stateful.workflows.value_migration"): "RunTables",
}
"""The names that are only read, each with the name that is written for the same thing. A move changes nothing here."""


def _paths(table: dict[tuple[str, str], str]) -> dict[str, str]:
    """Return the rows of a table as pairs of dotted paths."""
    paths = {}
    for (left, right), names in table.items():
        for each in names.split():
            name, _, other = each.partition("=")
            paths[f"{left}.{name}"] = f"{right}.{other or name}"
    return paths


PRESENT_PATHS = _paths(PLACES)
STORED_PATHS = {present: stored for stored, present in PRESENT_PATHS.items()}
WRITTEN_PATHS = _paths(ALIASES)


@functools.lru_cache(maxsize=4096)
def stored_name(module: str, name: str) -> tuple[str, str]:
    """Return the module and the qualified name to write for a class or a function. Those of users stay as they are."""
    return _translated(STORED_PATHS, module, name)


def stored_name_of(kind: type) -> tuple[str, str]:
    """Return the module and the qualified name to write for a class."""
    return stored_name(kind.__module__, kind.__qualname__)


def stored_path_of(kind: type) -> str:
    """Return the stored name of a class as one text, such as `shop:Order`."""
    return ":".join(stored_name(kind.__module__, kind.__qualname__))


@functools.lru_cache(maxsize=4096)
def present_name(module: str, name: str) -> tuple[str, str]:
    """Return the module and the qualified name that a stored class or function has today."""
    return _translated(PRESENT_PATHS, *_translated(WRITTEN_PATHS, module, name))


def _translated(paths: dict[str, str], module: str, name: str) -> tuple[str, str]:
    outer, dot, inner = name.partition(".")
    if path := paths.get(f"{module}.{outer}"):
        other_module, _, outer = path.rpartition(".")
    else:
        other_module = paths.get(module, module)
    other = other_module, f"{outer}{dot}{inner}"
    return (module, name) if other == (module, name) or _is_of_user(module) else other


def _is_of_user(module: str) -> bool:
    """Return whether a module lies in a user's own package, such as `nodes.files`, which hides that of zactor."""
    top, _, rest = module.partition(".")
    spec = importlib.util.find_spec(f"nodes.{rest.partition('.')[0]}") if top == "nodes" else None
    return spec is not None and not (spec.origin or "").startswith(_SHIPPED_FOLDER)
