"""Count the words of all files in /texts: run this file with the Python that has zactor."""

from nodes.files import Files, FilesClient
from zactor import Actor, Client, Failure, Message, Replicated, on


class Count(Message[int], idempotent=True, wire="words.Count"):  # the same name when this file is `__main__`
    """Asks for the number of words in a file."""

    path: str


class Counter(Actor):
    """A worker. A file that is no UTF-8 raises an exception, which fails that one task."""

    files: Replicated

    @on(concurrency=8)
    async def words(self, message: Count) -> int:
        """Read a file, and count its words."""
        return len((await FilesClient(self, self.files).read(message.path)).decode().split())


if __name__ == "__main__":
    with Files("batch") as files, Client("batch") as client:
        tasks, total = (Count(path=f"/texts/{each.name}") for each in files.list("/texts")), 0
        for task, answer in client.map("pool", tasks, ordered=False, retries=5, return_exceptions=True):
            if isinstance(answer, Failure):
                print(f"{task.path}: {answer}")
            else:
                total += answer
    print(total, "words")
