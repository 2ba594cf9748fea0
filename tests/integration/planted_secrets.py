"""Secrets that a test plants, and the search for their bytes: in files, and in every answer that a viewer can get.

A planted value has letters that are written otherwise in JSON, in addresses and in base64. It is found by either half:
so a line that was cut in two, or from which only one way of writing it was taken out, tells on itself.
"""

from __future__ import annotations

import base64
import json
import ssl
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Any
from urllib.parse import quote

import grpc
from google.protobuf import message_factory
from google.protobuf.descriptor import FieldDescriptor, MethodDescriptor

from cloudless.adapters.grpc.channel import server_name_options, to_channel_credentials
from cloudless.coordinator.api.grpc_services import SERVICES
from cloudless.coordinator.httpapi.routes import build_routes
from cloudless.core.identity.access_rules import PAGES, RULES
from cloudless.core.identity.identity_uri import ANY_COORDINATOR
from cloudless.core.model import Role
from cloudless.ports import Credentials
from tests.integration.http_caller import HttpCaller
from tests.live_files import glob_live

STREAM_S = 0.5
MESSAGES_MAX = 500
REVISION = "from_revision"


def plant(name: str) -> str:
    """Return a secret of its own for a place, of two halves."""
    return f'{name}-in-the-tank"/+&{name}-at-the-gate'


def forms_of(secret: str) -> tuple[bytes, ...]:
    """Return the search patterns: each half of the secret as plaintext and in all three base64 alignments."""
    found = []
    for half in secret.split('"/+&'):
        raw = half.encode()
        found.append(raw)
        for shift in range(3):
            whole = base64.b64encode(b"\0" * shift + raw)
            found.append(whole[4 if shift else 0 : len(whole) // 4 * 4 - 4])  # what its neighbours have no part in
    return tuple(found)


def find_in(content: bytes, secrets: Iterable[str]) -> list[str]:
    """Return which of the secrets can be read in `content`."""
    return [secret for secret in secrets if any(form in content for form in forms_of(secret))]


def find_files(secrets: Iterable[str], *folders: Path, pattern: str = "*") -> list[Path]:
    """Return the files below in which one of them can be read."""
    files = (
        path
        for folder in folders
        for path in glob_live(folder, f"**/{pattern}")
        if path.is_file() and not path.is_symlink()
    )
    # What etcd has set aside for later is most of it.
    return [path for path in files if find_in(_read_if_present(path).rstrip(b"\0"), secrets)]


def _read_if_present(path: Path) -> bytes:
    """A running cluster renames and deletes temporary files at any time."""
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return b""


# --- what a viewer is told ---


@dataclass(frozen=True)
class Viewer:
    """Somebody who may only look, and asks everything that there is to ask. `known`: what fields of a request say."""

    api: str
    http: str
    credentials: Credentials
    tls: ssl.SSLContext
    known: Mapping[str, Any]

    def ask_all(self) -> Iterator[tuple[str, bytes]]:
        """Yield every answer: of each gRPC method that viewers may call, of each route and page over HTTP."""
        options = server_name_options(ANY_COORDINATOR)
        with grpc.secure_channel(self.api, to_channel_credentials(self.credentials), options) as channel:
            for service in SERVICES.values():
                for method in service.methods:
                    if RULES[f"{service.full_name}/{method.name}"].people is Role.VIEWER:
                        yield method.name, self._call(channel, method)
        caller = HttpCaller(self.http, self.tls)
        for route in build_routes(SERVICES):
            if route.rule.people is not Role.VIEWER or route.streams:
                continue
            path = route.path.format(**{name: quote(str(self.known[name])) for name in route.variables})
            fields = {name: value for name, value in self._fill(route.method).items() if name not in route.variables}
            body: Any = None
            if route.line.raw:
                body = fields.pop(route.line.raw)
            elif not route.in_query:
                body, fields = fields, {}
            query = "&".join(f"{name}={quote(str(value))}" for name, value in fields.items())
            told = caller.ask(route.verb, f"{path}?{query}" if query else path, body)
            yield f"{route.verb} {path} {told.status}", told.body
        for page in PAGES:
            verb, _, path = page.partition(" ")
            yield page, caller.ask(verb, path).body

    def _call(self, channel: grpc.Channel, method: MethodDescriptor) -> bytes:
        """Return what a method answers, as it is sent; of a stream, what comes within a moment."""
        request = message_factory.GetMessageClass(method.input_type)(**self._fill(method))
        path = f"/{method.containing_service.full_name}/{method.name}"
        make = channel.unary_stream if method.server_streaming else channel.unary_unary
        call: Any = make(path, lambda message: message.SerializeToString(), lambda raw: raw)
        if not method.server_streaming:
            try:
                return bytes(call(request, timeout=10.0))
            except grpc.RpcError as error:
                return f"refused: {error}".encode()
        told: list[bytes] = []
        stream = call(request, timeout=STREAM_S)
        with suppress(grpc.RpcError):
            told += islice(stream, MESSAGES_MAX)
        assert stream.code() in (grpc.StatusCode.OK, grpc.StatusCode.DEADLINE_EXCEEDED), (
            f"{method.name}: {stream.details()}"
        )
        return b"\n".join(told)

    def _fill(self, method: MethodDescriptor) -> dict[str, Any]:
        plain = [one for one in method.input_type.fields if one.type != FieldDescriptor.TYPE_MESSAGE]
        return {one.name: self.known[one.name] for one in plain if one.name in self.known}


def spec_with(secret: str) -> dict[str, Any]:
    """Return what a manifest says in which a password stands wherever people write one."""
    return {
        "env": {
            "DB_PASSWORD": secret,
            "DB_PASS": secret,
            "MYSQL_PWD": secret,
            "DATABASE": f"postgres://app:{quote(secret, safe='')}@db/app",
        },
        "command": ["sh", "-c", "exec sleep 1000000", "--password", secret],
        "args": [f"--api-token={json.dumps(secret)}"],
        "files": [{"path": "app.conf", "content": f"password = {json.dumps(secret)}\n"}],
        "livenessProbe": {"exec": {"command": ["true", "--password", secret]}, "period": "60s"},
    }
