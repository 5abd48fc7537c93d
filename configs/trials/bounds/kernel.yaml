# Tiny values for the bounds of frames, windows and passes.
# Even seeds of the trials that include this file draw from them.
sim:
  bounds: {kernel: tiny}
