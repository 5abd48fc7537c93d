# Carts, stock and orders as entities, and checkouts as workflows, behind an HTTP gateway.
# To outlive the loss of a disk, while it runs: zactor up -d shop.yaml --set replicas=3 --set copies=3
name: shop
vars: {replicas: 1, copies: 1, port: 8000, payments: ""}
nodes:
  carts: {kind: ./shop.py:Cart, replicas: "${replicas}", copies: "${copies}", links: {checkouts: checkouts}}
  stock: {kind: ./shop.py:Stock, replicas: "${replicas}", copies: "${copies}"}
  orders: {kind: ./shop.py:Order, replicas: "${replicas}", copies: "${copies}"}
  checkouts:
    kind: ./shop.py:Checkout
    replicas: ${replicas}
    copies: ${copies}
    links: {stock: stock, orders: orders}
    settings: {payments: "${payments}"}
  api:
    kind: gateway.http
    links: {nodes: [carts, stock, orders, checkouts]}
    settings:
      listen: 127.0.0.1:${port}
      expose: ["carts.*", stock.Restock, orders.Track, "checkouts.*"]
try:
  - >-
    curl -s localhost:${port}/v1/stock:tea/Restock --json '{"count": 10}'
  - >-
    curl -s localhost:${port}/v1/carts:ada/Add --json '{"item": "tea"}'
  - zactor ask carts:ada Buy order=17
  - zactor state list stock
