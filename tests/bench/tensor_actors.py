"""The actors of the benchmark of tensors. They send arrays, too, so both are measured in the same processes."""

from __future__ import annotations

import torch  # type: ignore[import-not-found, unused-ignore]

from tests.bench.array_actors import PATIENCE_S, AskTensors, Camera, Picture, Summer, Use
from zactor import Message, Ref, on


class Batch(Message[int]):
    numbers: torch.Tensor
    use: Use


class TensorSummer(Summer):
    def on_start(self) -> None:
        torch.set_num_threads(1)  # idle threads spin, which would count as CPU

    @on
    def batch(self, message: Batch) -> int:
        numbers = message.numbers.clone() if message.use == "clone and write" else message.numbers
        if message.use != "read":
            numbers.mul_(1)
        return int(numbers.numpy().sum())  # the same work as for an array


class TensorCamera(Camera):
    summer: Ref[Picture | Batch] | None = None

    @on
    async def ask_tensors(self, message: AskTensors) -> None:
        assert self.summer is not None
        self._take(message.size)
        numbers = torch.from_numpy(self._pixels.view("i8"))
        for _ in range(message.count):
            assert await self.ask(self.summer, Batch(numbers=numbers, use=message.use), PATIENCE_S) == len(numbers)
