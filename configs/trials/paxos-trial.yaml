# The actors of paxos-lesson.yaml in a hurry, with five acceptors and flexible quorums: two of them choose a value, so four
# have to promise. For trials. Run with: zactor sim configs/trials/paxos-trial.yaml
name: paxos-trial
nodes:
  proposer:
    kind: paxos.lesson.proposer
    replicas: 3
    links: {acceptors: acceptor}
    settings: {patience: 600ms, pace: &pace 150ms, phase1: &phase1 4, phase2: &phase2 2}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
  acceptor:
    kind: paxos.lesson.acceptor
    replicas: 5
    links: {learners: learner}
    settings: {pace: *pace}
    restart: *often
  learner:
    kind: paxos.lesson.learner
    links: {acceptors: acceptor, proposers: proposer}
    settings: {phase1: *phase1, phase2: *phase2}
    restart: *often
peer_timeout: 1s
sim:
  workload: paxos.lesson.workload
  clients: 4
  settings: {looks: 10, rest_ms: 100}
  sometimes: [ballot_given_up, value_is_free, value_is_bound, value_chosen, remembered]
  judges: [paxos.lesson.answers, paxos.lesson.one_value]
