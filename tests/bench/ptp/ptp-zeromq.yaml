name: bench-ptp-zeromq
nodes:
  first: {kind: ptp.clock, links: {peers: &all [first, second, slave]}, settings: {priority1: 1, sync: -3}, restart: {when: never}}
  second: {kind: ptp.clock, links: {peers: *all}, settings: {priority1: 2, sync: -3}}
  slave: {kind: ptp.clock, links: {peers: *all}, settings: {slave_only: true, steers: true, sync: -3}}
  watch: {kind: "../watch.py:Watch"}
processes: {all: {nodes: [slave, watch]}}
