"""The client's connection to the metadata server: changes and queries of the namespace, all in one session.

`zactor.replication.clients.client` finds the leader, and makes each change happen exactly once. This module adds the
file system's part: it encodes operations and unusual names, turns refusals into exceptions, and waits for file servers
when a chunk cannot be placed. The session also is a lease: the metadata server frees the puts and pins of a silent
client.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Generator, Iterable, Mapping, Sequence
from typing import Any, Protocol, TypeVar

import msgspec

from zactor.errors import Failure, Refused
from zactor.message import Ref, decoder, encode
from zactor.replication.clients.client import RETRIED, Caller, RetryBudget, SessionClient, forget
from zactor.replication.messages import Level, NoSpace

from ..chunks import file_checksum
from ..escaping import spelled, unspell, unspelled
from ..messages import SMALL_SIZE_MAX, LeaseExpired, NoRoom, NotUpgraded
from ..metaserver.health import ASK_HEALTH, Health, decode_health
from ..metaserver.reclaiming import ASK_ROOM
from ..metaserver.upgrading import ASK_FORMAT, ASK_IDS, ASK_SHARING
from ..operations import (
    OPERATIONS_MAX,
    Abandon,
    Allocate,
    Answer,
    Append,
    At,
    Attributes,
    Begin,
    Begun,
    Chunk,
    Commit,
    Compose,
    Content,
    CopyFile,
    Create,
    Dated,
    Denied,
    GetContent,
    GetDated,
    GetKeys,
    GetSmall,
    GetSpace,
    Operation,
    Outcome,
    Part,
    Placed,
    Question,
    Rechain,
    SealedChunk,
    SmallChunks,
    Space,
    Stat,
    Unpin,
    Where,
    decode_answer,
    decode_outcomes,
)
from .transfers import TransferWatch

OutcomeT = TypeVar("OutcomeT", bound=Outcome)
AnswerT = TypeVar("AnswerT", bound=Answer)

NOT_APPLIED = (*RETRIED, NoSpace)
"""The failures of a request which say that it has changed nothing, and that it may succeed later."""

RENEW_S = 2.0
"""Seconds between two renewals of a session that holds puts or pins: a quarter of the default lease."""

LATER_MAX = 64
"""The most postponed changes that one request takes along."""

UPGRADE_WAIT_S = 3.0
"""Seconds to wait for a new file system to allow what its replicas know, which takes one answer from each replica."""

UPGRADE_ASK_AGAIN_NS = 5 * 10**9
"""How long a client remembers that an upgrade is missing, so that many copies or links do not each wait."""

ROOM_WAIT_NS = {"soon": 10 * 10**9, "reclaiming": 120 * 10**9}
"""The longest time for which a put waits for room, by the leader's `RoomOutlook`."""

ROOM_PAUSE_S_MIN = 0.05
ROOM_PAUSE_S_MAX = 0.5
"""The pauses of that wait. They grow, since each attempt is an entry of the log, but stay far below a lease."""

_decode_text = decoder(str)


class PutTarget(Protocol):
    """The file that a put is for, by path or by id."""

    def create(self) -> Operation:
        """Return the change that gives the file no content."""

    def commit(self, inode: int, checksum: int, chunks: tuple[SealedChunk, ...]) -> Operation:
        """Return the change that gives the file the sealed chunks of the put `inode`."""


class NewFile(msgspec.Struct, frozen=True):
    """The name and the options of a file that is being made. The fields are arguments of `FilesClient.put`.

    The methods read `attributes` only when the content is complete, so a source may still add an attribute.
    """

    path: str
    replace: bool = True
    mode: int | None = None
    attributes: Mapping[str, bytes] | None = None
    expected: int | None = None
    parents: bool | str = False
    mtime_ns: int | None = None
    is_append: bool = False

    def create(self) -> Create:
        """Return the change that makes this file, with no content."""
        return Create(self.path, self.replace, self.mode, *self._common_fields())

    def commit(self, inode: int, checksum: int, chunks: tuple[SealedChunk, ...]) -> Commit:
        """Return the change that makes this file from the sealed chunks of the put `inode`."""
        size = sum(chunk.size for chunk in chunks)
        kind = Append if self.is_append else Commit
        return kind(inode, self.path, size, checksum, chunks, self.mode, self.replace, *self._common_fields())

    def compose(self, parts: Iterable[str | Part]) -> Compose:
        """Return the change that makes this file by joining existing files."""
        joined = tuple([Part(part) if isinstance(part, str) else part for part in parts])
        return Compose(self.path, joined, self.mode, self.replace, *self._common_fields())

    def copy_of(self, source: str | Part) -> CopyFile:
        """Return the change that makes this file with the content of an existing file."""
        original = Part(source) if isinstance(source, str) else source
        attributes, expected, below, mtime_ns = self._common_fields()
        given = None if self.attributes is None else attributes
        return CopyFile(
            original.path, self.path, original.expected, self.mode, self.replace, given, expected, below, mtime_ns
        )

    def _common_fields(self) -> tuple[Attributes, int | None, str, int | None]:
        """Return the fields that end `Create`, `Commit` and `Compose`: attributes, inode to replace, base folder, time.

        Missing folders are made below the base folder; with "" none are made.
        """
        below = ""  # no folder is made
        if isinstance(self.parents, str):
            below = self.parents
        elif self.parents:
            below = "/"
        return tuple((self.attributes or {}).items()), self.expected, below, self.mtime_ns


class MetadataClient:
    """Sends the changes and queries of one client to the metadata server, and keeps the client's session alive.

    `level` says how recent the answers to queries must be: see `zactor.replication.messages.Level`.
    """

    def __init__(
        self,
        caller: Caller,
        metadata: Ref[Any] | Sequence[Ref[Any]],
        level: Level = "linearizable",
        bound_s: float = 0.0,
    ) -> None:
        self.level = level
        self._bound_s = bound_s
        self._caller = caller
        self._session = SessionClient(caller, metadata)
        self.transfers = TransferWatch(caller, self.keep_alive)
        """Sends the bytes of this client's files, and keeps the session alive while they take long."""
        self._postponed: list[Abandon | Unpin] = []
        self.can_share = False
        """Whether the metadata server is known to allow shared content. If not, call `check_sharing`."""
        self._has_format = False
        self._missing_upgrades: dict[bytes, tuple[str, int]] = {}  # by question: the refusal, and until when it holds

    @property
    def session(self) -> int:
        """The number of the present session, or 0 without a session. A put or a pin ends when this number changes."""
        return self._session.number

    @property
    def origin(self) -> int | None:
        """The origin of the metadata server's group; None before the first answer."""
        return self._session.origin

    # --- changes and queries
    def change_all(self, operations: Sequence[Operation]) -> Awaitable[list[Outcome]]:
        """Send several changes in one request, at once. Awaiting the result gives an outcome for each change."""
        count = len(operations)
        if self.level == "session" and count < OPERATIONS_MAX:
            operations = (*operations, Where())  # its outcome is the index that later queries must include
        return _PendingOutcomes(self._session.submit(encode(tuple(map(spelled, operations)))), count, self.saw)

    def saw(self, index: int) -> None:
        """Note that the client has seen the state at a log index. At the level `session`, no later answer is older."""
        self._session._seen = max(self._session._seen, index)

    async def change(self, operation: Operation, kind: type[OutcomeT]) -> OutcomeT:
        """Make one change, and return its outcome, which has the type `kind`. Raises the refusal if it is denied."""
        (outcome,) = await self.change_all((operation,))
        if not isinstance(outcome, kind):
            raise refusal(outcome)
        return outcome

    async def query(self, query: Question, kind: type[AnswerT]) -> AnswerT:
        """Send a query at the client's level, and return its answer, which has the type `kind`."""
        body = encode(spelled(query))
        if self.level == "session":
            body = encode(GetDated(body))
        try:
            content = await self._session.query(body, self.level, at_least=self._session._seen, bound_s=self._bound_s)
        except Refused as error:
            error.args = (unspell(str(error)),)  # the text may contain an escaped name
            raise
        answer = decode_answer(content)
        if isinstance(answer, Dated):
            self.saw(answer.index)
            answer = decode_answer(answer.answer)
        if not isinstance(query, GetKeys):  # keys stay escaped, since they are sorted in that form
            answer = unspelled(answer)
        assert isinstance(answer, kind), f"{query} was answered by {answer}"
        return answer

    async def content(self, path: str) -> Content:
        """Return the `Stat` of a file and the list of its chunks with their servers, but no bytes."""
        return await self.query(GetContent(path, reads_ranges=True), Content)

    async def small_chunks(self, files: Iterable[Stat]) -> dict[int, Chunk]:
        """Return the only chunk of each listed version, by inode. Any version may be missing from the result."""
        listed = {stat.inode: stat.checksum for stat in files if 0 < stat.size <= SMALL_SIZE_MAX}
        try:
            found = (await self.query(GetSmall(tuple(listed)), SmallChunks)).chunks if listed else {}
        except Refused as error:
            if type(error) is not Refused:
                raise
            return {}  # a server of 0.9.0 does not know this query
        # After a restore of the file system, a listed inode may belong to another file.
        return {inode: chunk for inode, chunk in found.items() if file_checksum((chunk.crc,)) == listed[inode]}

    async def health(self) -> Health:
        """Ask the leader for the states of the file servers and for missing copies."""
        health: Health = decode_health(await self._session.query(ASK_HEALTH))
        return health

    async def latest(self, query: Question, kind: type[AnswerT]) -> AnswerT:
        """Send a query at the level `linearizable`, whatever the client's level is, and return its answer."""
        answer = unspelled(decode_answer(await self._session.query(encode(spelled(query)))))
        assert isinstance(answer, kind), f"{query} was answered by {answer}"
        return answer

    async def check_sharing(self) -> None:
        """Raise `NotUpgraded` unless all metadata servers know copies that share content, appends and snapshots."""
        if not self.can_share:
            await self._check_upgrade(ASK_SHARING, "appends and snapshots")
            self.can_share = True

    async def check_format(self) -> None:
        """Raise `NotUpgraded` unless all metadata servers know hard links and extended attributes."""
        if not self._has_format:
            await self._check_upgrade(ASK_FORMAT, "hard links and extended attributes")
            self._has_format = True

    async def _check_upgrade(self, question: bytes, needed: str) -> None:
        text, until_ns = self._missing_upgrades.get(question, ("", 0))
        if text and self._caller.now_ns() < until_ns:
            raise NotUpgraded(text)
        try:
            await self._wait_for_upgrade(question, needed)
        except NotUpgraded as error:
            self._missing_upgrades[question] = (str(error), self._caller.now_ns() + UPGRADE_ASK_AGAIN_NS)
            raise

    async def check_ids(self) -> None:
        """Raise `NotUpgraded` unless all metadata servers know the requests by id."""
        await self._wait_for_upgrade(ASK_IDS, "mounts")

    async def has_format(self) -> bool:
        """Return whether all metadata servers know the latest format, and so ranges. Once they do, nobody is asked."""
        if not self._has_format:
            self._has_format = not _decode_text(await self._session.query(ASK_FORMAT))
        return self._has_format

    async def _wait_for_upgrade(self, question: bytes, needed: str) -> None:
        retries = RetryBudget(self._caller, UPGRADE_WAIT_S)
        while True:
            obstacle = _decode_text(await self._session.query(question))
            if not obstacle:
                return
            await retries.pause(NotUpgraded(f"the metadata servers have not enabled {needed} yet: {obstacle}"))

    # --- the session
    def follow(self, metadata: Sequence[Ref[Any]]) -> None:
        """Send all further requests to these replicas of the metadata server."""
        self._session.follow(metadata)

    async def renew(self) -> None:
        """Renew the session now, if a session is open."""
        await self._session.renew()

    async def keep_alive(self) -> None:
        """Renew the session if the client has been silent for `RENEW_S`, so that its puts and pins stay."""
        if self._session.number and self._session.silent_s > RENEW_S:
            await self._session.renew()

    async def hold(self, session: int) -> None:
        """Renew the present session if that is due. Raise `LeaseExpired` unless it still has the number `session`."""
        await self.keep_alive()
        if self.session != session:
            raise LeaseExpired(
                "the session was lost: either this client did not contact the metadata server for too long, or "
                "its session with that server was closed"
            )

    async def close(self) -> None:
        """End the session. The metadata server then frees the client's puts and pins."""
        await self._session.close()

    # --- puts
    async def begin(self, sizes: tuple[int | None, ...], progress: Callable[[int], None] | None = None) -> Begun:
        """Begin a put for each size, and return the inodes and first chains.

        Waits while file servers are away, and while they free room. During the latter, `progress` is called with 0.
        """
        return await self._change_when_servers_up(Begin(sizes), Begun, progress)

    async def place(self, operation: Allocate | Rechain) -> Placed:
        """Get a chain for a chunk from the metadata server. Waits while file servers are away."""
        return await self._change_when_servers_up(operation, Placed)

    async def replace(self, rechain: Rechain) -> Placed:
        """Get a chain without the failed servers in `rechain.avoid`. If there are no other servers, allow them."""
        if rechain.avoid:
            (outcome,) = await self.change_all((rechain,))
            if isinstance(outcome, Placed):
                return outcome
        return await self.place(msgspec.structs.replace(rechain, avoid=()))

    async def abandon(self, inode: int, error: Exception) -> None:
        """Give up a put that failed with `error`, to free its bytes. If that fails, too, add a note to `error`."""
        try:
            await self.change_all((Abandon(inode),))
        except Failure as problem:
            error.add_note(
                f"the upload could not be aborted, so its data is deleted only when the session ends: {problem}"
            )

    def later(self, operation: Abandon | Unpin) -> None:
        """Postpone an `Abandon` or `Unpin` that a cancelled caller cannot await. A later request takes it along."""
        self._postponed.append(operation)

    async def catch_up(self) -> None:
        """Send postponed changes in a request of their own. If the request fails, they stay postponed."""
        changes = self.left_over()
        if changes and self.session:  # without a session, the puts and pins are free already
            try:
                await self.change_all(changes)
            except Failure:
                self._postponed += changes
                raise

    def left_over(self) -> tuple[Abandon | Unpin, ...]:
        """Remove and return up to `LATER_MAX` postponed changes. The caller sends them with its next request."""
        changes = tuple(self._postponed[:LATER_MAX])
        del self._postponed[:LATER_MAX]
        return changes

    async def _change_when_servers_up(
        self, operation: Operation, kind: type[OutcomeT], progress: Callable[[int], None] | None = None
    ) -> OutcomeT:
        """Make a change that chooses file servers. After `NoRoom`, retry while servers or room may be back soon."""
        retries = RetryBudget(self._caller)
        patience = _RoomPatience(self._caller, self._outlook_on_room)
        is_last = False
        while True:
            outcomes = await self.change_all((*self.left_over(), operation))
            outcome = outcomes[-1]
            if isinstance(outcome, kind):
                return outcome
            error = refusal(outcome)
            if is_last or not isinstance(error, NoRoom):
                raise error
            # `NoRoom` means full servers or absent servers. If enough servers are up now, one may have come back just
            # after the refusal, or freed some space. So the change gets a last attempt when no more room is coming.
            space = await self.query(GetSpace(), Space)
            if sum(1 for server in space.servers if server.is_up) < space.copies:
                await self._refuse_if_servers_lost(error)
                await self.keep_alive()
                await retries.pause(error)
                continue
            is_last = _is_beyond_capacity(operation, space) or not await patience.waited()
            if progress is not None and not is_last:
                progress(0)

    async def _outlook_on_room(self) -> str:
        """Ask the leader to free overwritten bytes, and return its `RoomOutlook`."""
        outlook: str = _decode_text(await self._session.query(ASK_ROOM))
        return outlook

    async def _refuse_if_servers_lost(self, error: NoRoom) -> None:
        """Raise `NoRoom` if waiting cannot help: the servers that are up or may be back soon are too few."""
        health = await self.health()
        usable = [server for server in health.servers if server.state != "lost"]
        if len(usable) < health.copies:
            warnings = health.warnings()
            raise NoRoom(f"{error}; {warnings.get('too_few_servers') or warnings['servers_lost']}")


class _RoomPatience:
    """The wait of one change for room. `outlook` asks the leader for its `RoomOutlook`."""

    def __init__(self, caller: Caller, outlook: Callable[[], Awaitable[str]]) -> None:
        self._caller = caller
        self._outlook = outlook
        self._since_ns: int | None = None  # the first refusal
        self._limit_ns = 0  # the longest wait that an outlook has justified so far

    async def waited(self) -> bool:
        """Pause if room is coming, and there is time left. Return whether that was so."""
        wait_ns = ROOM_WAIT_NS.get(await self._outlook(), 0)
        now_ns = self._caller.now_ns()
        if self._since_ns is None:
            self._since_ns = now_ns
        self._limit_ns = max(self._limit_ns, wait_ns)
        if not wait_ns or now_ns - self._since_ns >= self._limit_ns:
            return False
        waited_s = (now_ns - self._since_ns) / 1e9
        await self._caller.sleep(min(ROOM_PAUSE_S_MIN + waited_s / 20, ROOM_PAUSE_S_MAX))
        return True


def _is_beyond_capacity(operation: Operation, space: Space) -> bool:
    """Return whether puts would not even fit on empty servers."""
    size = sum(each or 0 for each in operation.sizes) if isinstance(operation, Begin) else 0
    return size * space.copies > sum(server.capacity for server in space.servers)


class _PendingOutcomes:
    """The future answer to `change_all`. Awaiting it decodes the outcomes, and passes a log index in them to `saw`."""

    def __init__(self, answer: Awaitable[bytes], count: int, saw: Callable[[int], None]) -> None:
        self._answer = answer
        self._count = count
        self._saw = saw

    def __await__(self) -> Generator[Any, None, list[Outcome]]:
        answer = yield from self._answer.__await__()
        outcomes = list(map(unspelled, decode_outcomes(answer)))
        if outcomes and isinstance(outcomes[-1], At):
            self._saw(outcomes.pop().index)
        elif len(outcomes) < self._count:  # the server has refused the request as a whole, with a single outcome
            outcomes *= self._count
        return outcomes

    def cancel(self) -> None:
        """Discard the answer, which nobody will await."""
        forget(self._answer)


def refusal(outcome: Outcome) -> Failure:
    """Return the exception for a `Denied` outcome, such as `NotFound`, with the text of the metadata server."""
    assert isinstance(outcome, Denied), f"{outcome} is not what that change is answered by"
    return Failure.from_wire(outcome.error, outcome.text, "")


def raise_if_denied(outcomes: Iterable[Outcome]) -> None:
    """Raise the refusal of the first `Denied` among the outcomes of a request."""
    for outcome in outcomes:
        if isinstance(outcome, Denied):
            raise refusal(outcome)
