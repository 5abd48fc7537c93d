# Registers with three copies, whose groups sleep between the visits of their clients. For trials.
# Run with: zactor sim configs/trials/entities-sleep-trial.yaml
include: bounds/entities.yaml
name: entities-sleep-trial
nodes:
  registers:
    kind: ./sleepers.py:Register
    replicas: 3
    copies: 3
    shards: 3
    restart: {when: failure, backoff: 50ms..2s, limit: 100 in 60s}
sim:
  workload: ./sleepers.py:Visitor
  clients: 3
  without: [drift, double, reorder, step, misdirect, fail_sync]
  operators: {registers: [split]}
  sometimes: [group_sleeps, leader_lost_in_sleep, read_woke_deposed_leader]
  judges: [linearizable, entities.is_safe, entities.fails_over]
  settles: [entities.at_rest]
