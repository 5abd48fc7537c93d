"""Shows recorded messages to people, without the classes of their users."""
