"""Signatures for the methods of `Actor` that a subclass may hide. Only type checkers read this file.

A user's actor may have a setting `count: int`. If `Actor.count` were an ordinary method, a type checker would refuse
that class. The classes below derive from `Any`: a checker still checks calls, and accepts each other use of the name.
"""

from __future__ import annotations

from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Iterable
from typing import TYPE_CHECKING, Any, overload

if TYPE_CHECKING:
    from zactor.actor import A, M, P
    from zactor.context import Later
    from zactor.cron import Cron
    from zactor.kernel.streaming.stream_iterate import LibraryItems
    from zactor.kernel.streaming.stream_reader import ActorStream
    from zactor.message import Message, Opaque, Ref, Stream
    from zactor.topics import Topic
    from zactor.units import TimeSpan

    class CountMethod(Any):  # type: ignore[misc]
        """The signature of `Actor.count`."""

        def __call__(self, name: str, by: float = 1) -> None: ...

    class EmitMethod(Any):  # type: ignore[misc]
        """The signature of `Actor.emit`."""

        def __call__(self, item: object) -> None: ...

    class EveryMethod(Any):  # type: ignore[misc]
        """The signature of `Actor.every`."""

        def __call__(self, interval: TimeSpan | Cron, message: Message[Any]) -> int: ...

    class ForwardMethod(Any):  # type: ignore[misc]
        """The signature of `Actor.forward`."""

        def __call__(
            self,
            later: Later[Any] | None,
            target: Ref[Any],
            message: Opaque,
            done: Callable[[A, Opaque | None, Exception | None], None],
            tag: A,
            *,
            is_retry: bool = False,
        ) -> Awaitable[Opaque]: ...

    class StepMethod(Any):  # type: ignore[misc]
        """The signature of `Actor.step`."""

        def __call__(self, function: Callable[..., Any], /, *values: Any, then: Any, **named: Any) -> str: ...

    class MapMethod(Any):  # type: ignore[misc]
        """The signature of `Actor.map`."""

        def __call__(
            self, target: Ref[Any], messages: Iterable[Message[Any]], **options: Any
        ) -> AsyncIterator[Any]: ...

    class IterateMethod(Any):  # type: ignore[misc]
        """The signature of `Actor.iterate`."""

        @overload
        def __call__(
            self,
            function: Callable[P, Iterable[A] | AsyncIterable[A] | Awaitable[AsyncIterable[A]]],
            /,
            *values: P.args,
            **named: P.kwargs,
        ) -> LibraryItems[A]: ...
        @overload
        def __call__(self, items: Iterable[A] | AsyncIterable[A], /) -> LibraryItems[A]: ...
        def __call__(self, source: Any, /, *values: Any, **named: Any) -> LibraryItems[Any]: ...

    class StreamMethod(Any):  # type: ignore[misc]
        """The signature of `Actor.stream`."""

        def __call__(self, target: Ref[Any], message: Stream[A], timeout_s: TimeSpan = 60.0) -> ActorStream[A]: ...

    class ObserveMethod(Any):  # type: ignore[misc]
        """The signature of `Actor.observe`."""

        def __call__(self, name: str, value: float) -> None: ...

    class PublishMethod(Any):  # type: ignore[misc]
        """The signature of `Actor.publish`."""

        def __call__(self, topic: Topic[M], message: M) -> None: ...
