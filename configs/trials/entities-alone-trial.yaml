# The actors and judges of entities-trial.yaml with one copy of each shard, on processes that do not change.
# For trials. Run with: zactor sim configs/trials/entities-alone-trial.yaml
include: bounds/entities.yaml
name: entities-alone-trial
nodes:
  accounts:
    kind: ./payments/parties.py:Account
    replicas: 1
    shards: 2
    active: 2
    links: {ledger: ledger}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 100 in 60s}
  savings: {kind: ./payments/parties.py:Account, replicas: 1, shards: 1, active: 2, links: {ledger: ledger}, restart: *often}
  ledger: {kind: ./payments/parties.py:Ledger, copies: 1, restart: *often}
  transfers:
    kind: ./payments/transfers.py:Transfer
    replicas: 1
    shards: 1
    active: 2
    links: {ledger: ledger}
    settings: {retention: 1s}
    restart: *often
  post: {kind: ./payments/parties.py:Post, restart: *often}
processes:
  one: {nodes: [accounts/0, ledger/0]}
  two: {nodes: [savings/0, transfers/0, post]}
peer_timeout: 3s
sim:
  workload: ./payments/clients.py:Customer
  clients: 2
  for: 20s
  damage: 0
  without: [drift, double, reorder]
  sometimes: [answered_again, told_again, message_set_aside, snapshot_taken, snapshot_failed, log_full, step_failed]
  judges: [linearizable, ./payments/statements.py:books_balance, entities.is_safe, ./payments/transfers.py:StepsAreInTime]
  settles: [entities.at_rest, entities.are_erased]
  allow:
    - BadLuck  # some handlers raise it on purpose, so that their transaction is undone
    - call_bank()  # the bank is down now and then, so that steps are tried again
    - StepsAreInTime  # this invariant takes only the name of its process from the blank object
