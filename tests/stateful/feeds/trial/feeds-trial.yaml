# Runs with three copies, entities and a durable actor emit from parallel steps, while two clients read all feeds.
# The feeds are full most of the time. Shards move, a key is erased and used again, and saves are restored.
# Run with: zactor sim tests/stateful/feeds/trial/feeds-trial.yaml
include: ../../../../configs/trials/bounds/entities.yaml
name: feeds-trial
nodes:
  talks:
    kind: ./speakers.py:Talk
    replicas: 3
    copies: 3
    shards: 1
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 100 in 60s}
  rooms: {kind: ./speakers.py:Room, replicas: 2, shards: 1, restart: *often}
  radio: {kind: ./speakers.py:Radio, restart: *often}
processes:
  local: {nodes: [rooms/0, radio]}
peer_timeout: 3s
sim:
  workload: ./speakers.py:Listener
  clients: 2
  for: 20s
  heal: 120s
  damage: 0
  # Some attempts fail on purpose. The invariant reads these variables, and no entity.
  allow: [ConnectionError, calls, numbers, items, screens, counts, ReadersSeeWhatSucceeded]
  without: [double, reorder]
  sharding: {talks: {copies: [1, 1, 1, 3]}}
  operators: {rooms: [remove, restore], talks: [remove]}
  operators_every: 10s
  sometimes: [failure_taken_back, loss_taken_back, parallel_items_kept, offsets_jumped, run_ended, run_replaced,
              items_missed, dropped_reset_read, feed_erased, offset_undone, copy_removed]
  judges: [./speakers.py:ReadersSeeWhatSucceeded]
