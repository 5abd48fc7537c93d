# Three publishers with the same ten subscribers in two processes. Two of them have one more subscriber, which hangs.
# Watch for: nothing; `bin/bench kernel` launches it, asks it, and takes it down again.
name: bench-topics
peer_timeout: 1h  # the process that hangs stays connected
nodes:
  publisher: {kind: ../bench.py:Publisher, replicas: 3, links: {sinks: [left, right]}}
  left: {kind: ../bench.py:Sink, replicas: 5, subscribe: publisher}
  right: {kind: ../bench.py:Sink, replicas: 5, subscribe: publisher}
  waiting: {kind: ../bench.py:Hanging, subscribe: publisher/1}
  blocking: {kind: ../bench.py:Hanging, subscribe: publisher/2, settings: {blocks: true}}
processes:
  one: {nodes: [left, waiting], transport: ipc}
  two: {nodes: [right], transport: ipc}
