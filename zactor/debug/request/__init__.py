"""The model of a request: its messages, their fates, and where its time went. Begin with `model.py`."""
