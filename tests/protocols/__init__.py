"""Textbook protocols as plain actors. The setting `bug` switches on one classic mistake. See README.md."""
