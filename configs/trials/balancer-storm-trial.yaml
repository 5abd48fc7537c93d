# A pool at 70 % of its capacity, whose callers try again after a timeout. It has to come back from an overload.
# For trials. Run with: zactor sim configs/trials/balancer-storm-trial.yaml --set work.policy=least_request
name: balancer-storm-trial
nodes:
  work:
    kind: balancer.broker
    links: {workers: good}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
  good: {kind: ./crowd.py:GoodWorker, replicas: 2, restart: *often}
peer_timeout: 1s
sim:
  workload: ./crowd.py:Callers
  links: {target: work}
  clients: 5
  without: [slow_disk, full_disk, fail_sync, misdirect]
  sometimes: [calls_measured, worker_gone]
  judges: [./crowd.py:GoodWorkersAreUsed, balancer.requests_add_up]
  settles: [balancer.at_rest]
