"""What a simulated run leaves: its history, its account, and the bundle of a failure, which can be shrunk."""
