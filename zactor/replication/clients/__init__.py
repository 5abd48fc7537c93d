"""The clients of a group: they find the leader, and have each change happen once."""
