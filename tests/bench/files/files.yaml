# What `bin/bench files` measures: files with three copies, each server and the metadata in a process of its own.
# Watch for: nothing; it is launched, asked, and taken down again.
name: bench-files
nodes:
  metadata: {kind: files.metadata, links: {servers: store}, settings: {copies: 3}}
  store: {kind: files.server, replicas: 3, settings: {capacity: 20GiB}}
