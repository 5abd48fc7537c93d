# A balancer and its workers in trouble, while their number changes. Users want orders at most once, send bursts for
# batches and for large answers that they read late, tell jobs, and cancel requests.
# For trials. Run with: zactor sim configs/trials/balancer-trial.yaml
name: balancer-trial
nodes:
  work:
    kind: balancer.broker
    links: {workers: worker}
    settings: {queue: 30}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
  worker:
    kind: balancer.worker
    replicas: 3
    settings:
      {takes: 30ms, fails_every: 5s, fails_for: 400ms, stalls_every: 7s, stalls_for: 1s, breaks_one_in: 40, starts_in: 100ms}
    restart: *often
peer_timeout: 1s
sim:
  workload: balancer.workload
  links: {target: work}
  clients: 5
  settings: {rest_ms: 300, parallel: true, bursts: true}
  replicas: {worker: 2..4}
  operators: {worker: [replicas, remove]}
  without: [slow_disk, full_disk, fail_sync, misdirect]
  sometimes:
    [worker_gone, worker_back, worker_ejected, worker_stalled, worker_well, worker_drained, worker_removed, batch_full,
     requests_deferred, burst_read]
  judges:
    [balancer.orders_begin_once, balancer.requests_add_up, balancer.jobs_add_up, balancer.places_kept, balancer.handlers_end]
  settles: [balancer.at_rest]
  allow:
    - Burnt  # the workers fail on purpose from time to time
    - Broken  # the workers crash on purpose, and are restarted
    - Hold  # it never succeeds: its caller cancels it, unless a worker fails first
