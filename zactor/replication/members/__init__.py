"""Who belongs to a group: its founding, the identities of its peers, and changes of its members."""
