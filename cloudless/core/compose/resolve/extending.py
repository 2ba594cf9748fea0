"""Lay each service over the one that it `extends`, of the same file or of another.

Of another file only that service is taken, with paths that begin at that file's directory.
"""

from __future__ import annotations

from dataclasses import replace
from posixpath import dirname

from cloudless.core.compose.project import KeyPath
from cloudless.core.compose.resolve.discovery import REMOTE, Scope
from cloudless.core.compose.resolve.interpolation import interpolate
from cloudless.core.compose.resolve.merging import merge, settle
from cloudless.core.compose.resolve.schema import SERVICE
from cloudless.core.compose.resolve.shapes import Context, local_path
from cloudless.core.compose.resolve.short_forms import is_remote
from cloudless.core.compose.resolve.sources import Sources
from cloudless.core.compose.resolve.tree import Mark, Node

CHAIN_LENGTH_MAX = 32

Chain = tuple[tuple[str, str], ...]
"""The services that extend one another, each with its file."""


class Extender:
    """Resolves `extends` for the services of one file."""

    def __init__(self, sources: Sources, scope: Scope, file: str, services: Node) -> None:
        self._sources = sources
        self._scope = scope
        self._file = file
        self._services = services
        self._others: dict[str, list[Node]] = {}

    def extend(self, name: str) -> Node:
        return self._lay(self._services[name], ((self._file, name),))

    def _lay(self, service: Node, chain: Chain) -> Node:
        """Return the last service of a chain, laid over all that it extends."""
        (file, name), extends = chain[-1], service["extends"]
        if not extends["service"].value:
            return service
        key, own = ("services", name, "extends"), service.without("extends")
        source = locate_file(extends["file"], key, self._open(file)) if extends["file"].value else Node(file)
        link = (source.value, extends["service"].value)
        if link in chain or len(chain) > CHAIN_LENGTH_MAX:
            words = "leads back to this service" if link in chain else f"is beyond {CHAIN_LENGTH_MAX} in a row"
            self._sources.findings.refuse(extends.place, key, f"{words}: take one `extends` out")
        elif source.value and (base := self._find(source, extends["service"], key)):
            laid = merge(settle(self._lay(base, (*chain, link)), key[:2]), replace(own, mark=None), key[:2])
            return own.having(laid.value)
        return own

    def _find(self, file: Node, name: Node, key: KeyPath) -> Node | None:
        if file.value == self._file:
            found = self._services.entries.get(name.value)
        elif (documents := self._read_other(file, key)) is None:
            return None
        else:
            written = next((one["services"][name.value] for one in documents if name.value in one["services"]), None)
            found = written and self._open(file.value).read(SERVICE, written, "services", name.value)
        if found is None:
            words = f"names {name.written}, which is no service of {file.written or 'this file'}: check the name"
            self._sources.findings.refuse(name.place, key, words)
        return found

    def _read_other(self, file: Node, key: KeyPath) -> list[Node] | None:
        if file.value not in self._others:
            if (documents := self._sources.read_documents(file, key)) is None:
                return None
            variables, findings = self._scope.variables, self._sources.findings
            self._others[file.value] = [interpolate(one, variables, findings) for one in documents]
        return self._others[file.value]

    def _open(self, file: str) -> Context:
        directory = self._scope.directory if file == self._file else dirname(file)
        return Context(self._sources.findings, directory, self._sources.machine.home)


def locate_file(file: Node, key: KeyPath, context: Context) -> Node:
    """Return a Compose file that another one names; its value is None if it is refused."""
    if file.value and not is_remote(file.value):
        return context.read(local_path, file, *key)
    context.findings.refuse(file.place, key, f"names {file.written}, which {REMOTE}" if file.value else "needs a path")
    return Node(None, mark=Mark.RESET)
