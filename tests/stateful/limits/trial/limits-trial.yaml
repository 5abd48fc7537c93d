# Runs and a durable actor share one limit, while clients pause it, and cancel, park, erase and restore their jobs.
# Run with: zactor sim tests/stateful/limits/trial/limits-trial.yaml
include: ../../../../configs/trials/bounds/entities.yaml
name: limits-trial
nodes:
  crm:
    kind: entities.limit
    settings: {at_once: 3, rate: 4/s, each_key: {at_once: 2, rate: 2/s}}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 100 in 60s}
  jobs: {kind: ./limited_jobs.py:Enrich, shards: 1, links: {crm: crm}, restart: *often}
  mailer: {kind: ./limited_jobs.py:Mailer, links: {crm: crm}, restart: *often}
peer_timeout: 10s
sim:
  workload: ./limited_jobs.py:Site
  clients: 2
  for: 20s
  heal: 90s
  damage: 0
  # Some attempts fail on purpose, or take too long, and most runs outlast a `GetResult`.
  # The invariants read `paused` and the shards, and no entity.
  allow: [ConnectionError, TimeoutError, GetResult, paused, AttemptsKeepTheLimit, NoPermitIsLost, all_jobs_have_ended]
  without: [double, reorder]
  sometimes:
    [pause_holds, permits_freed, run_parked, run_retried, state_restored, waiter_cancelled, waiter_erased, waiter_restored]
  judges: [./limited_jobs.py:AttemptsKeepTheLimit, ./limited_jobs.py:NoPermitIsLost]
  settles: [./limited_jobs.py:all_jobs_have_ended]
