"""An event loop of asyncio without clock, sockets or threads. Runs use it, and so do the steps of simulations."""
