"""Values on disk, and how they are read after their classes have changed."""
