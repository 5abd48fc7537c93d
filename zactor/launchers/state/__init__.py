"""The state of nodes across changes of a topology: what is remembered, planned and moved. Begin with `plan`."""
