# A pool that each policy has to use well. Its good workers rightly refuse some requests, and one of them was slow once.
# Another worker is restarted by each request, and one has the weight 0.
# For trials. Run with: zactor sim configs/trials/balancer-policies-trial.yaml --set work.policy=ring
name: balancer-policies-trial
nodes:
  work:
    kind: balancer.broker
    links: {workers: [good, cold, bad, spare]}
    settings: {weights: {spare: 0}}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
  good: {kind: ./crowd.py:StrictWorker, restart: *often}
  cold: {kind: ./crowd.py:StrictWorker, settings: {first_s: 4}, restart: *often}
  bad: {kind: ./crowd.py:RestartingWorker, restart: *often}
  spare: {kind: hello.greeter, restart: *often}
peer_timeout: 1s
sim:
  workload: ./crowd.py:Callers
  links: {target: work}
  clients: 5
  without: [slow_disk, full_disk, fail_sync, misdirect]
  sometimes: [calls_measured, worker_ejected]
  judges: [./crowd.py:GoodWorkersAreUsed, balancer.requests_add_up, balancer.slips_are_harmless]
  allow:
    - RestartingWorker.work()  # this worker fails on purpose
    - bad  # and never succeeds
