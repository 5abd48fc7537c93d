"""Runs a user's ASGI application on the stage of a test. No socket is opened, so no token or origin is checked."""

from __future__ import annotations

import contextlib
import traceback
from collections.abc import AsyncIterator
from functools import partial
from typing import Any

from zactor.clients.aio import AsyncClient
from zactor.servers import sidecar
from zactor.servers.http.connection import Send

from .failures import HeldFailure, error_for, log_failure, send_error
from .lifespan import equipped_lifespan
from .server import as_asgi3, behind_proxies
from .settings import ProxySettings


@contextlib.asynccontextmanager
async def staged_application(named: Any, proxy: ProxySettings, client: AsyncClient) -> AsyncIterator[Any]:
    """Start an ASGI app for a test, and yield an app that answers as the gateway does, without a socket.

    Raises `UserError` if the start fails.
    """
    application = as_asgi3(named)
    state = {"zactor": client}
    async with equipped_lifespan(application, state, client):
        yield behind_proxies(partial(_answer, application, state, proxy.root_path), proxy.trusted)


async def _answer(
    application: Any, state: dict[str, Any], root_path: str, scope: Any, receive: Any, send: Send
) -> None:
    scope["state"] = state | {"zactor_rights": None}
    scope["root_path"] = root_path
    scope["path"] = root_path + scope["path"]
    scope["raw_path"] = root_path.encode() + scope["raw_path"]
    sent: set[str] = set()

    async def note_and_send(event: Any) -> None:
        sent.add(event["type"])
        await send(event)

    held = HeldFailure(note_and_send)
    try:
        await application(scope, receive, held.send)
        failure = held.swallowed if held.events else None
    except Exception as problem:
        failure = None if sent else error_for(problem)
        if failure is None:
            about = {"method": scope["method"], "path": scope["path"], "traceback": traceback.format_exc()}
            sidecar.log("error", "app_failed", about)
    if failure is not None:
        log_failure(failure)
        await send_error(failure, send)
        return
    await held.release()
    if not sent:  # as uvicorn answers
        headers = [(b"content-type", b"text/plain; charset=utf-8")]
        await send({"type": "http.response.start", "status": 500, "headers": headers})
        await send({"type": "http.response.body", "body": b"Internal Server Error"})
