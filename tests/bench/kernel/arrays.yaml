# What `bin/bench kernel` measures of large messages: asks over ipc and tcp, and a camera with four subscribers.
# Watch for: nothing; it is launched, asked, and taken down again.
name: bench-arrays
peer_timeout: 60s  # on a virtual machine, the first copy of 256 MB into fresh memory may take seconds
nodes:
  ipc-camera: {kind: ../array_actors.py:Camera, links: {summer: ipc-summer, viewers: viewer}}
  ipc-summer: {kind: ../array_actors.py:Summer}
  viewer: {kind: ../array_actors.py:Viewer, replicas: 4, subscribe: ipc-camera, links: {camera: ipc-camera}}
  tcp-camera: {kind: ../array_actors.py:Camera, links: {summer: tcp-summer}}
  tcp-summer: {kind: ../array_actors.py:Summer}
processes:
  tcp-near: {nodes: [tcp-camera], transport: tcp}
  tcp-far: {nodes: [tcp-summer], transport: tcp}
