# Durable accounts that tell each change to a durable ledger and to a plain witness, with snapshots all the time.
# For trials. Run with: zactor sim configs/trials/durable-trial.yaml
include: bounds/durable.yaml
name: durable-trial
nodes:
  account:
    kind: ./accounts.py:Account
    replicas: 2
    links: {ledger: ledger, witness: witness}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 100 in 60s}
  ledger: {kind: ./accounts.py:Ledger, restart: *often}
  witness: {kind: ./accounts.py:Witness, subscribe: ledger.entered, restart: *often}
processes:
  one: {nodes: [account/0, ledger]}
  two: {nodes: [account/1, witness]}
sim:
  workload: ./accounts.py:Payer
  clients: 3
  for: 20s
  damage: 0
  without: [drift, double, reorder, slow]
  sometimes: [answered_again, told_again, journal_cut, journal_full, journal_writable, snapshot_taken, handler_failed]
  judges: [linearizable, ./accounts.py:NothingIsTakenBack]
  settles: [./accounts.py:all_has_arrived]
  allow:
    - BadLuck  # a handler raises it on purpose, so that its transaction is undone
