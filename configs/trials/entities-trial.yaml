# Accounts as entities that pay each other, with three copies and with one; transfers as workflows; a ledger with
# copies; a plain durable post. Entities are passivated and snapshots are merged all the time. For trials.
# Run with: zactor sim configs/trials/entities-trial.yaml
include: bounds/entities.yaml
name: entities-trial
hosts:
  a: {address: 10.0.0.1}
  b: {address: 10.0.0.2}
  c: {address: 10.0.0.3}
  d: {address: 10.0.0.4}
  e: {address: 10.0.0.5}
nodes:
  accounts:
    kind: ./payments/parties.py:Account
    replicas: 3
    copies: 3
    shards: 2
    active: 2
    repair_after: 3s
    hosts: [a, b, c, d]
    links: {ledger: ledger}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 100 in 60s}
  savings:
    kind: ./payments/parties.py:Account
    replicas: 1
    shards: 2
    active: 2
    hosts: [e]
    links: {ledger: ledger}
    restart: *often
  ledger:
    kind: ./payments/parties.py:Ledger
    copies: 3
    hosts: [a, b, c]
    restart: *often
  transfers:
    kind: ./payments/transfers.py:Transfer
    replicas: 3
    copies: 3
    shards: 1
    active: 2
    hosts: [a, b, c]
    links: {ledger: ledger}
    settings: {retention: 1s}
    restart: *often
  post:
    kind: ./payments/parties.py:Post
    hosts: [e]
    restart: *often
processes:
  one: {nodes: [accounts/0, ledger/0, transfers/0]}
  two: {nodes: [accounts/1, ledger/1, transfers/1]}
  three: {nodes: [accounts/2, ledger/2, transfers/2]}
  five: {nodes: [savings/0, post]}
peer_timeout: 3s
sim:
  workload: ./payments/clients.py:Customer
  clients: 2
  without: [drift, double, reorder]
  replicas: {accounts: 3..4, savings: 1..2}
  sharding: {accounts: {shards: [1, 1, 1, 2]}, savings: {shards: [1, 2]}, ledger: {copies: [1, 1, 1, 3]}, transfers: {copies: [1, 1, 3]}}
  operators_every: 10s
  away: [accounts, ledger, transfers]
  operators:
    accounts: [lose_folder, old_folder, lose_host, split, replicas]
    savings: [replicas]
    ledger: [lose_folder]
    transfers: [old_folder]
  sometimes:
    [answered_again, told_again, message_set_aside, snapshot_taken, snapshot_installed, snapshot_failed, log_cut, log_full,
    copy_removed, transfer_begun, step_failed, bundle_repeated, bundle_split]
  judges: [linearizable, ./payments/statements.py:books_balance, entities.is_safe, ./payments/transfers.py:StepsAreInTime]
  settles: [entities.at_rest, entities.are_erased]
  allow:
    - BadLuck  # some handlers raise it on purpose, so that their transaction is undone
    - call_bank()  # the bank is down now and then, so that steps are tried again
    - StepsAreInTime  # this invariant takes only the name of its process from the blank object
