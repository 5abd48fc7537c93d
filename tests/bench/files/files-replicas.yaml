# What `bin/bench files` measures with names on three metadata servers, and two copies of each file.
# Watch for: nothing; it is launched, asked, and taken down again.
name: bench-files-replicas
nodes:
  metadata: {kind: files.metadata, replicas: 3, links: {servers: store}, settings: {copies: 2}}
  store: {kind: files.server, replicas: 3, settings: {capacity: 20GiB}}
