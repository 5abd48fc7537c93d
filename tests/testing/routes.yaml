name: routes
nodes:
  tally: {kind: "tests.testing.routes_app:Tally"}
  carts: {kind: "tests.testing.routes_app:Cart", shards: 1}
  slow: {kind: "tests.testing.routes_app:Slow", shards: 1}
  plain: {kind: "tests.testing.routes_app:Plain"}
  web:
    kind: gateway.asgi
    links: {nodes: [tally, carts, slow, plain]}
    settings: {app: "tests.testing.routes_app:app", listen: "127.0.0.1:0"}
