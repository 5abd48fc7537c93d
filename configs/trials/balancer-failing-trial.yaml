# A pool in which most workers fail all requests: by an error, a refusal or silence, or because they have no handler.
# For trials. Run with: zactor sim configs/trials/balancer-failing-trial.yaml --set work.policy=peak_ewma
name: balancer-failing-trial
nodes:
  work:
    kind: balancer.broker
    links: {workers: [good, bad, greeter]}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
  good: {kind: ./crowd.py:GoodWorker, replicas: 2, restart: *often}
  bad: {kind: ./crowd.py:FailingWorker, replicas: 2, restart: *often}
  greeter: {kind: hello.greeter, restart: *often}
peer_timeout: 1s
sim:
  workload: ./crowd.py:Callers
  links: {target: work}
  clients: 5
  replicas: {bad: 1..3}
  without: [slow_disk, full_disk, fail_sync, misdirect]
  sometimes: [calls_measured, fails_by_error, fails_by_refusal, fails_by_silence, worker_ejected, worker_failing]
  judges: [./crowd.py:GoodWorkersAreUsed, balancer.requests_add_up]
  settles: [balancer.at_rest]
  allow:
    - Order  # the greeter has no handler for this message, on purpose
    - Job  # nor for this one
    - FailingWorker.work()  # these workers fail on purpose
