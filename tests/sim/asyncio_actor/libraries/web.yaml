name: web
nodes:
  site: {kind: ./web.py:Site}
sim:
  strict: true
  workload: ./web.py:Client
