name: bench-unprobed
nodes:
  time: {kind: ntp.server}
  greeter: {kind: hello.greeter}
