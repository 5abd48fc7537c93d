# Three uneven workers stream tokens behind a balancer and an HTTP gateway. Six streams run; a seventh gets 503.
# For two more workers, while streams run: zactor up -d serving.yaml --set more=3
name: serving
vars: {more: 1, port: 8000}
nodes:
  fast: {kind: ./model.py:Model, replicas: "${more}", settings: {pause_ms: 20}}
  medium: {kind: ./model.py:Model, settings: {pause_ms: 50}}
  slow: {kind: ./model.py:Model, settings: {pause_ms: 150}}
  pool: {kind: balancer.broker, links: {workers: [fast, medium, slow]}}
  api: {kind: gateway.http, links: {nodes: pool}, settings: {listen: "127.0.0.1:${port}", expose: ["pool.*"]}}
try:
  - >-
    curl -sN localhost:${port}/v1/pool/Generate --json '{"prompt": "one token at a time"}'
  - zactor balancer status
