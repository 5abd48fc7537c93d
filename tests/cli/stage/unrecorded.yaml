name: unrecorded
nodes:
  greeter: {kind: hello.greeter, record: off}
