"""What the cores of Raft and Paxos share: their timer, their flow control, and the health of a group."""
