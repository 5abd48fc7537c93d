"""Secrets, and how they are kept out of logs, errors and URLs."""
