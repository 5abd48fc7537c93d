# What `bin/bench remote` compares with: two processes that talk by tcp on one computer, without keys.
# Watch for: nothing; it is launched, asked, and taken down again.
name: bench-plain
nodes:
  sink: {kind: ../bench.py:Sink}
  echo: {kind: ../bench.py:Echo}
  block-sink: {kind: ../bench.py:BlockSink}
  sender: {kind: ../bench.py:Sender, links: {to: sink}}
  asker: {kind: ../bench.py:Asker, links: {to: echo}}
  block-sender: {kind: ../bench.py:BlockSender, links: {to: block-sink}}
processes:
  far: {nodes: [sink, echo, block-sink], transport: tcp}
  near: {nodes: [sender, asker, block-sender], transport: tcp}
