name: libraries
peer_timeout: 60s
nodes:
  shop: {kind: ./plain.py:Shop, links: {store: store}, settings: {token: "s3cr3t \"token\"", patience: 2s}}
  store: {kind: ./plain.py:Store}
  rendered: {kind: ./rendered.py:Rendered}
  formatted: {kind: ./formatted.py:Formatted}
  filed: {kind: ./filed.py:Filed}
  quiet: {kind: ./quiet.py:Quiet}
