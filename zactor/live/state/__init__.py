"""The disk of a live process: its operations, and the state folders of its nodes."""
