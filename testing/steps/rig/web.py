"""Sends one HTTP request over a connection of its own. It follows no redirect, uses no proxy, and never retries."""

from collections.abc import Iterable, Mapping
from contextlib import closing
from http.client import HTTPConnection, HTTPException, HTTPMessage
from typing import NamedTuple

Body = str | bytes | Iterable[bytes] | None
Headers = Mapping[str, str] | None


class Reply(NamedTuple):
    status: int | str
    body: bytes
    headers: HTTPMessage


def fetch(address: str, verb: str, path: str, body: Body = None, headers: Headers = None, *, seconds: float) -> Reply:
    """Raises an error if no whole reply comes."""
    with closing(HTTPConnection(address, timeout=seconds)) as connection:
        connection.request(verb, path, body, headers or {})
        reply = connection.getresponse()
        return Reply(reply.status, reply.read(), reply.headers)


def ask(address: str, verb: str, path: str, body: Body = None, headers: Headers = None, *, seconds: float) -> Reply:
    """If no whole reply comes, the status is the name of the error."""
    try:
        return fetch(address, verb, path, body, headers, seconds=seconds)
    except (OSError, HTTPException) as error:
        return Reply(type(error).__name__, b"", HTTPMessage())
