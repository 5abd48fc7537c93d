# A file system with an S3 gateway for clients on this computer. `zactor help s3` has keys and TLS for others.
name: s3
nodes:
  metadata: {kind: files.metadata, links: {servers: store}}
  store: {kind: files.server, replicas: 3}
  s3:
    kind: files.s3
    links: {files: metadata}
    settings: {listen: "127.0.0.1:9000"}
try:
  - zactor ask s3 Endpoint
  - zactor fs mkdir /bucket
  - zactor fs put README.md /bucket/hello
  - curl http://127.0.0.1:9000/bucket/hello
