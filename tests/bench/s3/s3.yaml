name: bench-s3
nodes:
  metadata: {kind: files.metadata, links: {servers: store}, settings: {copies: 1}}
  store: {kind: files.server, settings: {capacity: 20GiB}}
  s3: {kind: files.s3, links: {files: metadata}, settings: {listen: "127.0.0.1:0"}}
