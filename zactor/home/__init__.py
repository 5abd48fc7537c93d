"""The home of a topology: its folders, lock, address books, keys and the files of its runs."""
