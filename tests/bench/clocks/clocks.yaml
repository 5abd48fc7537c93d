name: bench-clocks
nodes:
  time: {kind: ntp.server}
  user-time: {kind: ntp.server, settings: {stamps: user}}
  by-kernel: {kind: ntp.client, links: {servers: time}, settings: {steers: true, poll_max: 1s}}
  by-user: {kind: ntp.client, links: {servers: user-time}, settings: {steers: true, poll_max: 1s, stamps: user}}
  by-zeromq: {kind: ntp.client, links: {servers: time}, settings: {steers: true, poll_max: 1s, stamps: zeromq}}
  watch-kernel: {kind: "../watch.py:Watch"}
  watch-user: {kind: "../watch.py:Watch"}
  watch-zeromq: {kind: "../watch.py:Watch"}
processes:
  kernel: {nodes: [by-kernel, watch-kernel]}
  user: {nodes: [by-user, watch-user]}
  zeromq: {nodes: [by-zeromq, watch-zeromq]}
