"""The user's files as a process has imported them, and the archive of a release from which it imports them."""
