"""A member's way from a client's request to its answer: batches, sessions, reads and watches."""
