"""Gives an app its client and its handlers for errors, and runs its `lifespan`, live and on the stage of a test.

The protocol `lifespan` runs as in uvicorn: an app that raises before its first reply is served without it.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import traceback
from collections.abc import AsyncIterator, Callable
from typing import Any

from zactor.clients.aio import AsyncClient
from zactor.errors import UserError
from zactor.servers import sidecar
from zactor.system.introspection.asgi_apps import apps_in

from .failures import add_handlers, listen_to_django

_FRAME = re.compile(r'(?P<margin>[ |]*)File "(?P<file>.*)", line (?P<line>\d+)')
_FRAMING = re.compile(r"[ |+]*(.*Traceback \(most recent call last\):|\[Previous line repeated .*|[-+ \d]*-{8,})?")
_CHAINING = ("The above exception was the direct cause", "During handling of the above exception")
_LIBRARY = re.compile(r"/(site-packages|dist-packages|lib/python3\.\d+|zactor|nodes/gateway)/|^<")


@contextlib.asynccontextmanager
async def lifespan(application: Any, state: dict[str, Any], on_app: Callable[[Any], None]) -> AsyncIterator[None]:
    """Start the app, and shut it down after the `with`. Raises `UserError` if its start fails.

    `on_app` gets the app that a framework has put into the scope, before that app's startup code runs.
    """
    events: asyncio.Queue[dict[str, str]] = asyncio.Queue()
    replies: asyncio.Queue[dict[str, str]] = asyncio.Queue()
    scope = {"type": "lifespan", "asgi": {"version": "3.0", "spec_version": "2.0"}, "state": state}
    has_started = False
    has_failed = False  # the last reply was a failure, which is logged already or by `failed_start`

    async def receive() -> dict[str, str]:
        if not has_started and "app" in scope:
            on_app(scope["app"])
        return await events.get()

    async def send(reply: dict[str, str]) -> None:
        nonlocal has_started, has_failed
        has_failed = reply["type"].endswith("failed")
        if has_failed and has_started:  # perhaps long before the stop, as when a task of the lifespan fails
            _log_failure("app_shutdown_failed", reply.get("message", ""))
        has_started |= reply["type"] == "lifespan.startup.complete"
        replies.put_nowait(reply)

    async def run() -> None:
        try:
            await application(scope, receive, send)
        except (Exception, SystemExit) as problem:  # asyncio would let `sys.exit` end the loop
            if has_started and not has_failed:
                _log_failure("app_shutdown_failed", traceback.format_exc())
            elif events.empty() and not has_failed:  # the app has read the first event, so it may have meant to start
                sidecar.log("warning", "app_without_lifespan", {"because": f"{type(problem).__name__}: {problem}"})
        finally:
            replies.put_nowait({"type": "ended"})  # no ASGI message: it ends the waits for a reply below

    events.put_nowait({"type": "lifespan.startup"})
    task = asyncio.create_task(run())
    try:
        if (reply := await replies.get())["type"].endswith("failed"):
            raise failed_start(reply.get("message", ""))
        try:
            yield
        finally:
            events.put_nowait({"type": "lifespan.shutdown"})
            if not task.done():
                await replies.get()
    finally:
        task.cancel()


def failed_start(report: str) -> UserError:
    """Log the whole report of an app's failed start, and return the short error that `zactor up` shows."""
    _log_failure("app_start_failed", report)
    return UserError(f"the app has failed at its start: {errors_in(report)}")


def _log_failure(event: str, report: str) -> None:
    sidecar.log("error", event, {"because": errors_in(report), "traceback": report})


def errors_in(report: str) -> str:
    """Return the error messages in a traceback, newest first, followed by the place in the user's code.

    Starlette reports only the text of the traceback. A text that is no traceback is returned on one line.
    """
    errors: list[list[str]] = [[]]
    place = ""
    frame_margin = None  # the lines of source below a frame are indented further
    for line in report.splitlines():
        margin = len(line) - len(line.lstrip(" |"))
        if frame := _FRAME.match(line):
            frame_margin = margin
            if not _LIBRARY.search(frame["file"]):
                place = f" ({frame['file']}:{frame['line']})"
        elif (frame_margin is not None and margin > frame_margin) or _FRAMING.fullmatch(line):
            continue
        elif line[margin:].startswith(_CHAINING):
            errors.append([])
        else:
            frame_margin = None
            errors[-1].append(line[margin:])
    return (
        ". The error before that was ".join(" ".join(each) for each in reversed(errors) if each) or "it gave no reason"
    ) + place


@contextlib.asynccontextmanager
async def equipped_lifespan(application: Any, state: dict[str, Any], client: AsyncClient) -> AsyncIterator[None]:
    """Give an ASGI app zactor's client and error handlers, and run its lifespan around the `with`.

    Raises `UserError` if the app's start fails.
    """
    equipment = AppEquipment(client)
    equipment.equip(application)
    async with lifespan(application, state, equipment.equip):
        equipment.equip(application)  # its start may have mounted further apps
        yield


class AppEquipment:
    """Gives the client and the error handlers to each app once, also to apps that are mounted later."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._equipped: dict[int, Any] = {}  # by `id`; holding each app keeps its id from being reused

    def equip(self, application: Any) -> None:
        """Give an app and its inner apps the client as `state.zactor`, and handlers for the errors of asks."""
        listen_to_django()
        if id(application) not in self._equipped:
            with contextlib.suppress(AttributeError):  # other frameworks have a state, too
                application.state.zactor = self._client
        for app in apps_in(application):
            if id(app) not in self._equipped:
                self._equipped[id(app)] = app
                add_handlers(app)
                with contextlib.suppress(AttributeError):
                    app.state.zactor = self._client
        self._equipped[id(application)] = application
