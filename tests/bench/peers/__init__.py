"""The programs that zactor is measured beside."""
