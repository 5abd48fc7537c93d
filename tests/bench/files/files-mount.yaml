# What `bin/bench files` mounts: the same servers as in files.yaml.
# Watch for: nothing; it is launched, asked, and taken down again.
name: bench-files-mount
nodes:
  metadata: {kind: files.metadata, links: {servers: store}, settings: {copies: 3}}
  store: {kind: files.server, replicas: 3, settings: {capacity: 20GiB}}
