"""The format of recordings, and the recorder that every process runs. `zactor.debug` has the tools that read them."""
