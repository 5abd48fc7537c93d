# Every system of zactor in one topology: a small newspaper. The balancer gives each request to an editor (tour.py).
# The editor draws a number from Paxos, stores the article as a file, enters it in an index on Raft, tells a durable
# actor, and logs the time by PTP or NTP. A workflow holds a draft until it is approved, and credits its author, an entity.
# Run the lines under `try`; then: zactor sim configs/tour.yaml --seeds 1..10
name: tour
vars: {http_port: 8750, zeromq_port: 5750}
nodes:
  # The load balancer and its workers
  newspaper: {kind: balancer.broker, links: {workers: editor}, restart: &often {backoff: 50ms..500ms, limit: 20 in 60s}}
  editor:
    kind: ./tour.py:Editor
    replicas: 2
    links: {numbers: proposer, index: kv, files: metadata, tally: tally}
    restart: *often

  # Paxos with its roles apart. Slow heartbeats spare a laptop's battery; a leader that hangs is replaced later.
  acceptor:
    kind: paxos.acceptor
    replicas: 3
    links: &paxos {acceptors: acceptor, peers: [proposer, learner]}
    settings: {heartbeat: 250ms, election_timeout: 750ms}
    restart: *often
  proposer:
    kind: paxos.proposer
    replicas: 2
    links: *paxos
    settings: &store {machine: kv.store, heartbeat: 250ms, election_timeout: 750ms}
    restart: *often
  learner: {kind: paxos.learner, links: {acceptors: acceptor, peers: proposer}, settings: *store, restart: *often}

  # Raft with the key-value store
  kv: {kind: raft.peer, replicas: 3, links: {peers: kv}, settings: *store, restart: *often}

  # The file system
  metadata: {kind: files.metadata, links: {servers: store}, restart: *often}
  store: {kind: files.server, replicas: 2, settings: {capacity: 1GiB}, restart: *often}

  # A durable actor, an entity for each author, and a workflow for each draft
  tally: {kind: ./tour.py:Tally, restart: *often}
  author: {kind: ./tour.py:Author, shards: 2, restart: *often}
  review: {kind: ./tour.py:Review, shards: 2, links: {newspaper: newspaper, authors: author}, restart: *often}

  # Clocks: one editor has the time by PTP, the other one by NTP
  master: {kind: ptp.clock, links: {peers: slave}, settings: {announce: -3, sync: -3}, restart: *often}
  slave: {kind: ptp.clock, links: {peers: master}, settings: {announce: -3, sync: -3, slave_only: true, steers: true}, restart: *often}
  ntp-server: {kind: ntp.server, restart: *often}
  ntp-client: {kind: ntp.client, links: {servers: ntp-server}, settings: {steers: true}, restart: *often}

  # Gateways: the newspaper and the tally for curl, and for plain ZeroMQ (python configs/tour_zeromq.py)
  http:
    kind: gateway.http
    links: &served {nodes: [newspaper, tally]}
    settings: {listen: "127.0.0.1:${http_port}", expose: &exposed ["newspaper.*", tally.Count]}
    restart: *often
  zeromq:
    kind: gateway.zeromq
    links: *served
    settings: {listen: "tcp://127.0.0.1:${zeromq_port}", expose: *exposed}
    restart: *often

processes:  # all other nodes have a process each
  by-ptp: {nodes: [editor/0, slave]}
  by-ntp: {nodes: [editor/1, ntp-client]}

sim:  # what `zactor sim` and `zactor chaos` run and judge
  workload: ./tour.py:Reporter
  links: {newspaper: newspaper}
  steady: [master, ntp-server]
  ppm: 25
  judges: [linearizable, raft.is_safe, paxos.is_safe, files.is_sound, entities.is_safe, ntp.truth_inside, ptp.truth_inside]
  settles: [raft.agree, paxos.agree, ptp.one_grandmaster]

try:
  - zactor ask newspaper Publish section=news text=Hello
  - zactor trace Publish
  - zactor balancer status
  - zactor paxos status
  - zactor kv get latest -n learner
  - zactor kv get news -n kv
  - zactor fs ls /news
  - zactor workflow start review:1 Submit author=ada section=sport text=Goal
  - zactor kill review
  - zactor send review:1 Approve
  - zactor workflow result review:1
  - zactor ask author:ada Articles
  - zactor raft transfer kv/0 -n kv
  - zactor kill kv/0 tally
  - zactor ask newspaper Read section=news
  - zactor ask tally Count section=news
  - >-
    curl -s localhost:${http_port}/v1/newspaper/Read --json '{"section": "news"}'
  - zactor logs -n kv --event became_leader
  - zactor time status
  - zactor time exchange
