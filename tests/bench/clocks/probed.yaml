name: bench-probed
clock: {source: time}
nodes:
  time: {kind: ntp.server}
  greeter: {kind: hello.greeter}
