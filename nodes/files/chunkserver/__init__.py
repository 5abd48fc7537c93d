"""The file server: chunks on one disk, and the chains that write them. Begin with `store`."""

__wire__ = "files"
