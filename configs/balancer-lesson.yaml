# How should a load balancer treat a slow worker? Two workers need 50 ms for a request, and the third needs 200 ms. About a
# dozen users send requests, and you choose the balancer's policy. LESSONS.md explains each step.
# Watch for: the share of the requests that the slow worker gets, and what that does to the latency.
# Run with: zactor sim configs/balancer-lesson.yaml --seeds 1..2 --set work.policy=performance
#  or with: zactor up -d configs/balancer-lesson.yaml, and then what it suggests to try
name: balancer-lesson
nodes:
  work:
    kind: balancer.broker
    links: {workers: [fast, slow]}
    settings: {policy: round_robin}
  fast: {kind: ./balancer_lesson.py:Worker, replicas: 2, settings: {takes: 50ms}}
  slow: {kind: ./balancer_lesson.py:Worker, settings: {takes: 200ms}}
sim:
  workload: ./balancer_lesson.py:User
  clients: 12
  links: {pool: work}
nemesis:  # a seed counts only with three classes of faults, and these three are too mild to disturb the measurement
  - {at: 5s, do: slow, between: [work, "*"], by: 1ms, for: 1s}
  - {at: 10s, do: double, between: [work, "*"], rate: 50%, for: 1s}
  - {at: 15s, do: step, node: work, by: 1ms}
try:
  - zactor ask work Request
  - zactor balancer status
  - zactor up configs/balancer-lesson.yaml --set work.policy=performance
