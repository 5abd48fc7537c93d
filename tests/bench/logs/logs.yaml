# What `bin/bench logs` measures: the same work recorded, as by default, and not.
# Watch for: nothing; it is launched, asked, and taken down again.
name: bench-logs
nodes:
  sink: {kind: ../bench.py:Sink}
  teller: {kind: ../bench.py:Teller, links: {to: sink}}
  far-sink: {kind: ../bench.py:Sink}
  far-sender: {kind: ../bench.py:Sender, links: {to: far-sink}}
  far-echo: {kind: ../bench.py:Echo}
  far-asker: {kind: ../bench.py:Asker, links: {to: far-echo}}
  keeper: {kind: ../bench.py:Keeper}
  keeper-asker: {kind: ../bench.py:Asker, links: {to: keeper}}
  logger: {kind: ../bench.py:Logger}
  sink-off: {kind: ../bench.py:Sink, record: off}
  teller-off: {kind: ../bench.py:Teller, links: {to: sink-off}, record: off}
  far-sink-off: {kind: ../bench.py:Sink, record: off}
  far-sender-off: {kind: ../bench.py:Sender, links: {to: far-sink-off}, record: off}
  far-echo-off: {kind: ../bench.py:Echo, record: off}
  far-asker-off: {kind: ../bench.py:Asker, links: {to: far-echo-off}, record: off}
  keeper-off: {kind: ../bench.py:Keeper, record: off}
  keeper-asker-off: {kind: ../bench.py:Asker, links: {to: keeper-off}, record: off}
processes:
  local: {nodes: [sink, teller]}
  far: {nodes: [far-sink, far-echo]}
  near: {nodes: [far-sender, far-asker]}
  local-off: {nodes: [sink-off, teller-off]}
  far-off: {nodes: [far-sink-off, far-echo-off]}
  near-off: {nodes: [far-sender-off, far-asker-off]}
