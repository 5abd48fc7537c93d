"""The platform: durable actors, and all that stands on them. `README.md` has a line for each feature."""

SEAMS = {
    # the kernel
    "durable_classes": "zactor.stateful.durable.kinds:make_durable",
    "routers": "zactor.stateful.entities.routing.router:ShardRouter",
    "limit_links": "zactor.stateful.limits.link:Limit",
    # processes
    "shard_code": "zactor.stateful.entities.preloading:preload",
    # clients
    "client_calls": "zactor.stateful.client:StatefulCalls",
    "run_messages": "zactor.stateful.workflows.client:MESSAGES",
    "probe_asks": "zactor.stateful.durable.stage:NumberedProbeAsks",
    # stored state, and checks of a change
    "state_checks": "zactor.stateful.checks.for_commands:CHECKS",
    "durable_states": "zactor.stateful.durable.stored_states:STATES",
    "sharded_saves": "zactor.stateful.entities.dealing:SAVES",
    "shard_files": "nodes.entities.offline:FILES",
    # simulations
    "step_loops": "zactor.stateful.durable.step_loop:MAKE_LOOP",
    "entity_readers": "zactor.stateful.entities.committed:MAKE_READER",
    "shard_faults": "zactor.stateful.entities.sim_faults:FAULTS",
    # commands, and readers of recordings
    "entity_replays": "zactor.stateful.entities.cli_replay:replay_entity",
    "parked_commands": "zactor.stateful.durable.cli_parked:FOR_LOST",
    "due_work": "zactor.stateful.holds.client:LIST",
    "shard_reports": "zactor.stateful.entities.cli_shards:REPORTS",
    "envelope_forms": "zactor.stateful.durable.envelopes:FORMS",
    "runs_page": "zactor.stateful.workflows.viewer.runs_page:PAGE",
    # gateways and stages
    "staged_entities": "zactor.stateful.entities.stage:ON_STAGE",
    "run_crashes": "zactor.stateful.workflows.stage:crash_after_turns",
    "durable_requests": "zactor.stateful.workflows.gateway:REQUESTS",
    "feed_routes": "zactor.stateful.feeds.gateway:ROUTES",
}
"""The provider of each seam of the core: see `zactor/seams.py`. This module imports nothing."""

COMMANDS = {"state": "zactor.stateful.durable.cli:app", "workflow": "zactor.stateful.workflows.cli:app"}
"""The commands that the platform adds to `zactor`. The core reads this table as text, so keep it a plain literal."""
