# What `bin/bench kernel` measures: actors in one process, with and without a recording, and pairs of processes over ipc
# and tcp.
# Watch for: nothing; it is launched, asked, and taken down again.
name: bench-kernel
nodes:
  sink: {kind: ../bench.py:Sink}
  coroutine-sink: {kind: ../bench.py:CoroutineSink}
  teller: {kind: ../bench.py:Teller, links: {to: sink}}
  coroutine-teller: {kind: ../bench.py:Teller, links: {to: coroutine-sink}}
  sender: {kind: ../bench.py:Sender, links: {to: sink}}
  echo: {kind: ../bench.py:Echo}
  asker: {kind: ../bench.py:Asker, links: {to: echo}}
  breeder: {kind: ../bench.py:Breeder}
  sink-off: {kind: ../bench.py:Sink, record: off}
  coroutine-sink-off: {kind: ../bench.py:CoroutineSink, record: off}
  teller-off: {kind: ../bench.py:Teller, links: {to: sink-off}, record: off}
  coroutine-teller-off: {kind: ../bench.py:Teller, links: {to: coroutine-sink-off}, record: off}
  sender-off: {kind: ../bench.py:Sender, links: {to: sink-off}, record: off}
  echo-off: {kind: ../bench.py:Echo, record: off}
  asker-off: {kind: ../bench.py:Asker, links: {to: echo-off}, record: off}
  breeder-off: {kind: ../bench.py:Breeder, record: off}
  ipc-sink: {kind: ../bench.py:Sink}
  ipc-sender: {kind: ../bench.py:Sender, links: {to: ipc-sink}}
  ipc-echo: {kind: ../bench.py:Echo}
  ipc-asker: {kind: ../bench.py:Asker, links: {to: ipc-echo}}
  ipc-block-sink: {kind: ../bench.py:BlockSink}
  ipc-block-sender: {kind: ../bench.py:BlockSender, links: {to: ipc-block-sink}}
  tcp-sink: {kind: ../bench.py:Sink}
  tcp-sender: {kind: ../bench.py:Sender, links: {to: tcp-sink}}
  tcp-echo: {kind: ../bench.py:Echo}
  tcp-asker: {kind: ../bench.py:Asker, links: {to: tcp-echo}}
  tcp-block-sink: {kind: ../bench.py:BlockSink}
  tcp-block-sender: {kind: ../bench.py:BlockSender, links: {to: tcp-block-sink}}
processes:
  local: {nodes: [sink, coroutine-sink, teller, coroutine-teller, sender, echo, asker]}
  nursery: {nodes: [breeder]}
  local-off: {nodes: [sink-off, coroutine-sink-off, teller-off, coroutine-teller-off, sender-off, echo-off, asker-off]}
  nursery-off: {nodes: [breeder-off]}
  ipc-far: {nodes: [ipc-sink, ipc-echo, ipc-block-sink], transport: ipc}
  ipc-near: {nodes: [ipc-sender, ipc-asker, ipc-block-sender], transport: ipc}
  tcp-far: {nodes: [tcp-sink, tcp-echo, tcp-block-sink], transport: tcp}
  tcp-near: {nodes: [tcp-sender, tcp-asker, tcp-block-sender], transport: tcp}
