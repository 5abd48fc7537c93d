# What `bin/bench view` records and then shows.
# Watch for: nothing; it is launched, asked, and taken down again.
name: bench-view
nodes:
  sender: {kind: ../bench.py:Sender, links: {to: sink}}
  asker: {kind: ../bench.py:Asker, links: {to: echo}}
  sink: {kind: ../bench.py:Sink}
  echo: {kind: ../bench.py:Echo}
processes:
  near: {nodes: [sender, asker]}
  far: {nodes: [sink, echo]}
