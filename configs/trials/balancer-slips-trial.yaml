# A balancer whose policy has bugs, and an operator who drains workers: also twice, by wrong names, and while they or the
# balancer are away. One worker has the weight 0.
# For trials. Run with: zactor sim configs/trials/balancer-slips-trial.yaml
name: balancer-slips-trial
nodes:
  work:
    kind: balancer.broker
    links: {workers: [worker, spare]}
    settings: {queue: 30, policy: "./careless.py:Careless", weights: {spare: 0}}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
  worker:
    kind: balancer.worker
    replicas: 3
    settings: {takes: 30ms, fails_every: 5s, fails_for: 400ms, breaks_one_in: 40, starts_in: 100ms}
    restart: *often
  spare: {kind: balancer.worker, restart: *often}
peer_timeout: 1s
sim:
  workload: balancer.workload
  links: {target: work}
  clients: 5
  settings: {rest_ms: 300, parallel: true, drains: [worker/0, worker/1, wroker/1]}
  sometimes: [policy_failed, request_declined, drain_confirmed, drain_refused, worker_undrained]
  judges: [balancer.orders_begin_once, balancer.requests_add_up, balancer.places_kept, balancer.slips_are_harmless]
  settles: [balancer.at_rest]
  allow:
    - on_reply()  # the policy divides by zero on purpose
    - pick()  # the policy raises here, or picks things that are no workers
    - Burnt  # the workers fail on purpose from time to time
    - Broken  # the workers crash on purpose, and are restarted
    - Hold  # it never succeeds: its caller cancels it, unless a worker fails first
