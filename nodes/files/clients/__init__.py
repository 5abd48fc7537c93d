"""Clients of the file system: for actors, for scripts, and for fsspec. Begin with `client`."""

__wire__ = "files"
