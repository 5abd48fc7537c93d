"""The S3 gateway of a file system. Begin with `calls`, which has the table of all that it serves."""
