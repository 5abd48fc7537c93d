name: web
nodes:
  site: {kind: ./web.py:Site}
sim:
  strict: true
  unexplained: fail
  workload: ./web.py:Client
