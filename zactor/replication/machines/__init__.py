"""Typed state machines: classes that are written like actors, and that Raft or Paxos replicates."""
