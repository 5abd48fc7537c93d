"""A camera of 4K, and viewers that write, keep slices, fork, pause and die: the actors of `soak_camera.py`.

Each viewer signals only its own process. All findings go into a file, since their process may not live to tell them.
"""

from __future__ import annotations

import os
import signal
import subprocess
import time
import zlib
from pathlib import Path

import numpy as np

from tests.support.arrays import unguarded
from zactor import Actor, Message, Topic, on
from zactor.system.checksum import crc32c

SHAPE = (2160, 3840, 3)
KEPT_MAX = 4


class Frame(Message[None]):
    pixels: np.ndarray
    checksum: int


class Shoot(Message[None]):
    pass


class Misbehave(Message[None]):
    how: str
    seconds: float = 0.0


class CheckAll(Message[int]):
    """Checks all that a viewer holds, and waits for its children. Answered by the number of slices."""


class Camera(Actor):
    frames: Topic[Frame]
    rate: float = 2.0

    def on_start(self) -> None:
        self._pixels = np.random.default_rng(1).integers(0, 256, SHAPE, np.uint8)
        self.every(1 / self.rate, Shoot())

    @on
    def shoot(self, message: Shoot) -> None:
        self._pixels += 1  # each byte differs from that of the 255 frames before
        self.publish(self.frames, Frame(pixels=self._pixels, checksum=crc32c(self._pixels.data)))


class Viewer(Actor):
    findings: Path
    writes: bool = False

    def on_start(self) -> None:
        self._kept: list[tuple[np.ndarray, int]] = []
        self._children: list[int] = []

    def _note(self, what: str, is_right: bool) -> None:
        with self.findings.open("a") as file:
            file.write(f"{what} {'right' if is_right else 'WRONG'}\n")

    def _check(self, what: str, kept: list[tuple[np.ndarray, int]]) -> None:
        for part, checksum in kept:
            self._note(what, zlib.crc32(part.tobytes()) == checksum)

    @on
    def frame(self, message: Frame) -> None:
        way = "copy" if isinstance(message.pixels.base, bytes) else "shared"
        self._note(f"frame by {way}", crc32c(message.pixels.data) == message.checksum)
        if self.writes and self.rng.random() < 0.7:  # else a frame that nobody writes follows a written one
            places = tuple([self.rng.randrange(length) for _ in range(200)] for length in SHAPE)
            np.add.at(unguarded(message.pixels), places, 1)
            self._note(f"write into a frame by {way}", crc32c(message.pixels.data) != message.checksum)
        if self.rng.random() < 0.3:
            part = message.pixels[self.rng.randrange(100) :: self.rng.randrange(50, 500), ::7]
            self._kept.append((part, zlib.crc32(part.tobytes())))
        if len(self._kept) > KEPT_MAX:
            self._check("slice", [self._kept.pop(self.rng.randrange(KEPT_MAX))])
        self._children = [child for child in self._children if not os.waitpid(child, os.WNOHANG)[0]]

    @on
    def misbehave(self, message: Misbehave) -> None:
        if message.how == "fork":
            self._fork(message.seconds)
        elif message.how == "pause":
            with subprocess.Popen(["sh", "-c", f"sleep {message.seconds}; kill -CONT $PPID"]):
                os.kill(os.getpid(), signal.SIGSTOP)
            self._check("slice after a pause", self._kept)
        else:
            os.kill(os.getpid(), signal.SIGKILL)

    def _fork(self, seconds: float) -> None:
        """Leave the slices to a child, which looks at them when the camera has had time to use their memory again."""
        child = os.fork()
        if not child:
            try:
                os.closerange(3, 4096)  # else the connections would outlive a parent that is killed
                time.sleep(seconds)
                self._check("slice in a child", self._kept)
            finally:
                os._exit(0)
        self._children.append(child)
        self._kept = []

    @on
    def check_all(self, message: CheckAll) -> int:
        for child in self._children:
            os.waitpid(child, 0)
        self._children = []
        self._check("slice at the end", self._kept)
        return len(self._kept)
