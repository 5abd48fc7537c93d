"""Plugins: finds kinds, commands and judges by name, and imports the files of users."""
