# Messages above 8 MiB on every way.
name: arrays
nodes:
  gallery: {kind: ./arrays.py:Gallery, subscribe: camera}
  preview: {kind: ./arrays.py:Gallery, subscribe: camera}
  camera: {kind: ./arrays.py:Camera, links: {gallery: gallery}}
  pool: {kind: balancer.broker, links: {workers: gallery}}
processes:
  here: {nodes: [gallery, pool]}
  there: {nodes: [camera, preview]}
