# What `bin/bench kernel` measures of tensors, if torch is installed: asks over ipc, beside those with arrays.
# Watch for: nothing; it is launched, asked, and taken down again.
name: bench-tensors
peer_timeout: 60s  # on a virtual machine, the first copy into fresh memory may take seconds
nodes:
  camera: {kind: ../tensor_actors.py:TensorCamera, links: {summer: summer}}
  summer: {kind: ../tensor_actors.py:TensorSummer}
