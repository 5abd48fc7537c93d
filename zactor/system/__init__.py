"""The calls that differ between Linux and macOS, by subject. No other module asks which system this is."""
