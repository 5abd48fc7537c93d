# One value, chosen by Paxos at the pace of a reader: alice wants tea, bob wants coffee, and three acceptors remember.
# Watch for: who preempts whom (ballot_given_up); when a majority has `accepted` in the same ballot, which is the moment
# of choice, and that nobody knows of it while the learner is cut off; how alice, who wants tea, then proposes coffee, as
# value_is_bound. Sections are those of Lamport's "Paxos Made Simple". Another seed is another story.
# Run with: zactor sim configs/paxos-lesson.yaml --seed 1 --story
#  or with: zactor up configs/paxos-lesson.yaml, `zactor logs -f` beside it, and then what it suggests to try
name: paxos-lesson
nodes:
  alice:
    kind: paxos.lesson.proposer
    links: {acceptors: acceptor}
    settings: {value: tea, patience: 1500ms, pace: &pace 300ms}
  bob:
    kind: paxos.lesson.proposer
    links: {acceptors: acceptor}
    settings: {value: coffee, patience: 1500ms, pace: *pace}
  acceptor:
    kind: paxos.lesson.acceptor
    replicas: 3
    links: {learners: learner}
    settings: {pace: *pace}
  learner:
    kind: paxos.lesson.learner
    links: {acceptors: acceptor, proposers: [alice, bob]}
sim:
  workload: paxos.lesson.workload
  clients: 2
  judges: [paxos.lesson.answers, paxos.lesson.one_value]
nemesis:
  - {at: 1s, do: partition, between: [learner, "*"], for: 4s}
  - {at: 8s, do: power, node: acceptor/1}
  - {at: 14s, do: pause, node: acceptor/0, for: 4s}
try: ["zactor ask alice Propose value=milk", "zactor ask learner WhatChosen", "zactor top", "zactor logs"]
