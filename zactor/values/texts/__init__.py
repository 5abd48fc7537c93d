"""Texts for people: encodings, phrases, and what is safe to print."""
