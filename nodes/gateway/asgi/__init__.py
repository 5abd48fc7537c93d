"""The kind `gateway.asgi`: a FastAPI app, or any other ASGI app, as a node."""
