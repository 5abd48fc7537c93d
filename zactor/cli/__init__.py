"""The command line: one file for each group of commands that hold for every topology, imported when it is called."""
