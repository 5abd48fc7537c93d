"""The home of a topology: its folders, locks, address books and keys, and the files of its runs."""
