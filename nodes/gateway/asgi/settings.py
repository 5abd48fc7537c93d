"""The settings of an app, as uvicorn has them: the app's form, and the names and defaults of options for a proxy."""

from __future__ import annotations

import inspect
import ipaddress
import os
import re
from collections.abc import Iterator
from typing import Any, Literal, NamedTuple

from zactor.errors import UserError
from zactor.servers.http.access import listed
from zactor.values.types.hints import signature_of

LOOPBACK = "127.0.0.1,::1"

_ROOT_PATH = re.compile(r"(/[A-Za-z0-9._~%!$&'()*+,;=:@-]+)*/?")


class ProxySettings(NamedTuple):
    """The prefix that the proxy takes off each path, and the addresses and networks of the proxies that are trusted."""

    root_path: str
    trusted: list[str]


def trusted_proxies(setting: str | tuple[str, ...] | None) -> list[str]:
    """Return the entries of `forwarded_allow_ips`. Without the setting, uvicorn's variable counts."""
    return listed(os.environ.get("FORWARDED_ALLOW_IPS", LOOPBACK) if setting is None else setting)


def proxy_errors(root_path: str, allowed: str | tuple[str, ...] | None) -> Iterator[tuple[str, str]]:
    """Yield name and error text of each wrong setting. After a typo, uvicorn would silently trust no proxy."""
    if not _ROOT_PATH.fullmatch(root_path):
        yield "root_path", f"expected a path such as /shop, found {root_path!r}"
    entries = listed(allowed or ())
    if entries == ["*"]:
        return
    for entry in entries:
        try:
            ipaddress.ip_network(entry)
        except ValueError:
            yield (
                "forwarded_allow_ips",
                f"expected addresses such as 10.0.0.7 or 10.0.0.0/8, or only *; found {entry!r}",
            )


def interface_of(application: Any) -> Literal["asgi3", "asgi2", "factory"]:
    """Return "asgi3", "asgi2" or "factory" for an app, judged by the arguments that it takes. Raises `UserError`."""
    if _takes(application, 3) and not (inspect.isclass(application) and not hasattr(application, "__await__")):
        return "asgi3"
    if _takes(application, 0):
        return "factory"
    if _takes(application, 1):
        return "asgi2"
    hint = (
        "If you have a WSGI app, such as a Flask app, wrap it with WsgiToAsgi(app) from asgiref.wsgi. "
        "A Django project has its ASGI app in asgi.py"
    )
    raise UserError(
        "expected an ASGI app (a callable that takes scope, receive and send), or a function that returns such "
        f"an app. {hint}"
    )


def _takes(application: Any, arguments_count: int) -> bool:
    try:
        signature_of(application).bind(*[None] * arguments_count)
    except TypeError:
        return False
    except ValueError:  # a function in C may have no signature
        pass
    return True
