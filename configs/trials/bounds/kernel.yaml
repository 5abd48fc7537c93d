# Tiny values for the bounds of frames, windows and passes.
# Even seeds of the trials that include this file draw from them.
sim:
  bounds:
    zactor.kernel.connections.lane.LETTERS_FIRST: [1, 2]
    zactor.kernel.connections.window.WINDOW_FRAMES: [4, 8]
    zactor.kernel.formats.wire.FRAME_BYTES: [200, 2000]
    zactor.kernel.scheduler.RUN_TURNS: [1, 2]
