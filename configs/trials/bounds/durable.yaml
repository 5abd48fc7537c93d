# Tiny values for the bounds of durable actors. Even seeds of the trials that include this file draw from them.
include: journals.yaml
sim:
  bounds:
    zactor.stateful.durable.client_sessions.SESSIONS_MAX: [2, 4]
    zactor.stateful.durable.commits.RECORDS_MAX: [1, 2]
    zactor.stateful.durable.journals.PART_SIZE_MAX: [60, 200]
    zactor.stateful.durable.journals.PIECE_SIZE_MAX: [1, 64]
    zactor.stateful.durable.outbox.WINDOW_FIRST: [1, 2]
    zactor.stateful.durable.outbox.WINDOW_MAX: [1, 2]
    zactor.stateful.durable.shell.UNWRITTEN_MAX: [0, 2]
    zactor.stateful.durable.step_runner.RUNNING_MAX: [1, 2]
    zactor.stateful.durable.export.PIECE_SIZE: [50, 300]
    zactor.stateful.feeds.feed.PAGE_ITEMS: [1, 3]
    zactor.stateful.feeds.feed.PAGE_SIZE: [1, 100]
    zactor.stateful.limits.holder.TICKETS_MAX: [1, 2]
    zactor.stateful.limits.lines.PLACES_MAX: [1, 2]
