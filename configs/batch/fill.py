"""Put 2,000 texts into /texts of batch.yaml, eight of them damaged. Prints what words.py has to find."""

import random
import tempfile
from pathlib import Path

from nodes.files import Files

FILES, DAMAGED = 2_000, 8
WORDS = ("actor", "message", "mailbox", "worker", "queue", "größe", "día")

rng = random.Random(1)  # noqa: S311 - the same texts each time
damaged, total = set(rng.sample(range(FILES), DAMAGED)), 0
with tempfile.TemporaryDirectory() as folder, Files("batch") as files:
    for number in range(FILES):
        words = rng.choices(WORDS, k=rng.randrange(1_000))
        content = " ".join(words).encode()
        if number in damaged:
            content = content[:100] + b"\xff\xfe" + content[100:]
            print(f"/texts/{number:04}.txt is damaged")
        else:
            total += len(words)
        Path(folder, f"{number:04}.txt").write_bytes(content)
    files.put_tree(Path(folder), "/texts")
print(total, "words")
