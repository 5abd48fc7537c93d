# A batch job: run fill.py, then words.py. Watch for: the same count when you kill workers or add some meanwhile.
name: batch
vars: {workers: 2}
nodes:
  metadata: {kind: files.metadata, links: {servers: store}, settings: {copies: 2}}
  store: {kind: files.server, replicas: 2, settings: {capacity: 1GiB}}
  pool: {kind: balancer.broker, links: {workers: counter}}
  counter: {kind: ./words.py:Counter, replicas: "${workers}", links: {files: metadata}}
