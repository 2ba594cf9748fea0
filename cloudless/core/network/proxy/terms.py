"""The small pieces that Caddy's configuration is made of, and the files that it names."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

Json = dict[str, Any]

HOME = "/proc/self/cwd"
"""The proxy's directory for Caddy: its user may not pass through the agent's, and sockets need short paths."""
CHALLENGES = "challenges"
"""Folder with the answer to each of ACME's challenges, in a file called as its token."""
UNREADY = "unready"
"""Folder with an empty file for each upstream name that has no task."""
OWN = "own"
"""The only folder that Caddy writes to."""
ADMIN_SOCKET = f"{OWN}/admin.sock"
LOG = f"{OWN}/caddy.log"
TOKEN = "[A-Za-z0-9_-]{1,200}"


@dataclass(frozen=True, slots=True, kw_only=True)
class ProxyPorts:
    """Where the proxy listens, and where the node's name server does."""

    http: int
    https: int
    names: int


def literal(text: str) -> str:
    """Return users' text so that Caddy finds no placeholder in it: {file.PATH} would be the content of that file."""
    return text.replace("{", r"\{").replace("}", r"\}")


def when(matcher: Json, *handlers: Json) -> Json:
    return {"match": [matcher], "handle": list(handlers)}


def always(*handlers: Json) -> Json:
    return {"handle": list(handlers)}


def in_turn(*routes: Json) -> Json:
    return {"handler": "subroute", "routes": list(routes)}


def page(status: int | str, text: str) -> Json:
    headers = {"Content-Type": ["text/plain; charset=utf-8"]}
    return {"handler": "static_response", "status_code": status, "headers": headers, "body": f"{status} {text}\n"}


def redirect(location: str) -> Json:
    return {"handler": "static_response", "status_code": 308, "headers": {"Location": [location]}}


def has_file(folder: str, name: str) -> Json:
    return {"file": {"root": f"{HOME}/{folder}", "try_files": [f"/{name}"]}}
