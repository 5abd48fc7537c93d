# Where `bin/bench files` starts a metadata server from a snapshot of very many files.
# Watch for: nothing; it is launched, asked, and taken down again.
name: bench-namespace
nodes:
  metadata: {kind: files.metadata, links: {servers: store}, settings: {copies: 1}}
  store: {kind: files.server}
