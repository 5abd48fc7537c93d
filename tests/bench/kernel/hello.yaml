# What `bin/bench kernel` brings up to see how long it takes until one node has the other's answer.
# Watch for: `ready`, which is said only when the caller has been greeted.
name: bench-hello
nodes:
  greeter: {kind: hello.greeter}
  caller: {kind: hello.caller, links: {greeter: greeter}}
