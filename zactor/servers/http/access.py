"""The settings that decide who reaches a gateway's HTTP server: address, certificate and allowed origins."""

from __future__ import annotations

import contextlib
import errno
import os
import re
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Generic, TypeVar

from zactor.errors import UserError
from zactor.system.files import temporary_path
from zactor.values.texts.text import decode_text, is_plain_utf8

if TYPE_CHECKING:
    import ssl

T = TypeVar("T")

_ADDRESS = re.compile(r"(?:https?://)?(?:\[([0-9A-Fa-f:.]+)\]|([A-Za-z0-9_.-]+)):([0-9]{1,5})/?")
_DOMAIN = re.compile(r"(?:https?://)?(?:\*?\.)?([a-z0-9_-]+(?:\.[a-z0-9_-]+)*)\.?(?::[0-9]+)?/?")
_ORIGIN = re.compile(r"([a-z][a-z0-9+.-]*)://((?:\*\.)?[a-z0-9_.-]+|\[[0-9a-f:.]+\])(:[0-9]{1,5}|:\*)?/?")
_USUAL_PORTS = {("http", ":80"), ("https", ":443")}


def host_and_port(listen: str, example: str) -> tuple[str, int]:
    """Split the setting `listen` into host and port. Raises a `UserError` that shows `example`."""
    matched = _ADDRESS.fullmatch(listen.strip())
    if matched is None or int(matched[3]) > 65_535:
        raise UserError(f"expected an address such as {example}, found {listen!r}")
    return matched[1] or matched[2], int(matched[3])


def url_of(host: str, port: int, *, has_tls: bool) -> str:
    """Return the URL of a server. An IPv6 address gets its brackets."""
    scheme = "https" if has_tls else "http"
    return f"{scheme}://[{host}]:{port}" if ":" in host else f"{scheme}://{host}:{port}"


def cannot_listen(listen: str, problem: OSError) -> UserError:
    """Return the error for an address at which the system does not let a server listen."""
    if problem.errno == errno.ENOTSUP:  # only on other systems than Linux; the text of the error has the fix
        return UserError(f"{listen}: {problem.strerror}")
    because = os.strerror(problem.errno) if problem.errno and problem.errno > 0 else "no such host"
    return UserError(f"{listen}: {because.lower()}; listen at another address")


def domain_of(text: str) -> str | None:
    """Return the host name in a text such as `api.example.com` or a URL, or None if the text is neither."""
    matched = _DOMAIN.fullmatch(text.strip().lower())
    return None if matched is None else matched[1]


def domains_in(setting: str | Iterable[str], example: str) -> list[str]:
    """Return the host names in the setting `domains`. Raises a `UserError` that shows `example`."""
    found = []
    for each in listed(setting):
        if (name := domain_of(each)) is None:
            raise UserError(f"expected host names such as {example}, found {each!r}")
        found.append(name)
    return found


def listed(texts: str | Iterable[str]) -> list[str]:
    """Return the items of a list, or of one text with commas."""
    items = texts.split(",") if isinstance(texts, str) else texts
    return [each.strip() for each in items if each.strip()]


class AllowedOrigins:
    """The setting `origins`: such as `https://app.example`, `https://*.example`, `http://localhost:*`, or `*`.

    Raises `UserError` for a text that is no origin.
    """

    def __init__(self, origins: Iterable[str]) -> None:
        patterns = [_pattern(each) for each in origins]
        self._allowed = re.compile("|".join(patterns)) if patterns else None

    def __bool__(self) -> bool:
        return self._allowed is not None

    def allows(self, origin: str) -> bool:
        """Return whether a page of this origin may call the server."""
        return self._allowed is not None and self._allowed.fullmatch(origin.lower()) is not None


def _pattern(origin: str) -> str:
    """Return a regular expression for the ways in which browsers write this origin."""
    if origin.strip() == "*":
        return ".+"
    matched = _ORIGIN.fullmatch(origin.strip().lower())
    if matched is None:
        raise UserError(f"expected origins such as https://app.example or http://localhost:3000, found {origin!r}")
    scheme, host, port = matched.groups("")
    if port == ":*":
        port = "(?::[0-9]+)?"
    elif (scheme, port) in _USUAL_PORTS:
        port = ""
    return re.escape(f"{scheme}://{host}").replace(r"\*", "[a-z0-9_.-]+") + port


def read_certificate(certificate: Path, private_key: Path) -> ssl.SSLContext:
    """Return a server's TLS context for a certificate and its key in PEM files. Raises `UserError`."""
    import ssl  # it loads OpenSSL, which a check of settings does not need

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        with _as_utf8(certificate) as chain, _as_utf8(private_key) as key:
            context.load_cert_chain(chain, key, password="")
    except OSError as problem:
        hint = "expected a certificate and its private key in PEM, without a password"
        raise UserError(
            f"cannot load the certificate {certificate} with the key {private_key} ({problem.strerror}); {hint}"
        ) from None
    return context


def _as_utf8(pem: Path) -> contextlib.AbstractContextManager[Path]:
    """Give the path of a PEM file, or of a copy in plain UTF-8 if it has another form: OpenSSL reads no UTF-16."""
    content = pem.read_bytes() if pem.is_file() else b""  # a pipe can be read only once
    if is_plain_utf8(content):
        return contextlib.nullcontext(pem)
    return temporary_path(decode_text(content, pem).encode())


def renewing(certificate: WatchedFiles[ssl.SSLContext]) -> ssl.SSLContext:
    """Return a TLS context that gives each new connection the newest certificate that `refresh` has read."""
    certificate.value.sni_callback = lambda connection, _name, _first: setattr(connection, "context", certificate.value)
    return certificate.value


class WatchedFiles(Generic[T]):
    """Holds the `value` that `read(*paths)` returns. `refresh` reads changed files again. Raises `UserError`."""

    def __init__(self, read: Callable[..., T], *paths: Path) -> None:
        self.paths = paths
        self._read = read
        self._seen = self._states()
        self.value = read(*paths)

    def _states(self) -> object:
        try:
            return [(each.st_ino, each.st_ctime_ns, each.st_size) for each in map(Path.stat, self.paths)]
        except OSError:  # reading says what is wrong
            return None

    def refresh(self) -> bool:
        """Read the files again if they have changed, and return whether they have.

        An error of `read` is raised once for each change, and the old value stays.
        """
        before = self._seen
        self._seen = self._states()
        if before != self._seen:
            self.value = self._read(*self.paths)
        return before != self._seen
