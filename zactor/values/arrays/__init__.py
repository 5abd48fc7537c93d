"""Arrays of NumPy and tensors of PyTorch, which travel beside the body of a message."""
