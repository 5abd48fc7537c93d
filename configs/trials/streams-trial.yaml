# Streams from workers, through a balancer and through another actor, with readers that check each item and often leave.
# Some read slowly, and one asks for a burst of large items.
# For trials. Run with: zactor sim configs/trials/streams-trial.yaml
include: bounds/kernel.yaml
name: streams-trial
nodes:
  worker:
    kind: ./counting.py:Counter
    replicas: 2
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 100 in 60s}
  pool: {kind: balancer.broker, links: {workers: worker}, restart: *often}
  repeater: {kind: ./counting.py:Repeater, links: {source: pool}, restart: *often}
processes:
  front: {nodes: [pool, repeater]}
peer_timeout: 1s
sim:
  workload: ./counting.py:Reader
  links: {worker: worker/0, pool: pool, repeater: repeater}
  clients: 4
  for: 20s
  without: [slow_disk, full_disk, fail_sync, misdirect]
  sometimes: [stream_broken, stream_not_begun, reader_left, worker_gone, burst_read]
  judges: [./counting.py:no_handler_outlives_its_reader]
  settles: [./counting.py:no_handler_is_left]
