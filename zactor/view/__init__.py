"""Pictures of a run: the page, sequence diagrams, and traces for Perfetto."""
