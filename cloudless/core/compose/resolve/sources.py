"""How the resolution gets at files: through functions that it is handed."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from posixpath import join, normpath, relpath

from cloudless.core.compose.project import KeyPath, Place
from cloudless.core.compose.resolve.findings import Findings
from cloudless.core.compose.resolve.tree import Node
from cloudless.core.text.encodings import decode_text

STDIN = "-"


@dataclass(frozen=True, slots=True, kw_only=True)
class Machine:
    """Where the command runs; `directory` is its working directory.

    `read` takes an absolute path or STDIN, and raises OSError. `is_file`: something is there, and no directory.
    `parse` takes a text and its file's name, returns its YAML documents, and notes what is wrong with them.
    """

    directory: str
    home: str
    environment: Mapping[str, str] = field(repr=False)
    read: Callable[[str], bytes]
    is_file: Callable[[str], bool]
    parse: Callable[[str, str, Findings], list[Node] | None]


class Sources:
    """Reads each file once, since a pipe gives its content once. A file is named by a node with its absolute path."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.findings = Findings()
        self._contents: dict[str, bytes] = {}
        self._documents: dict[str, list[Node] | None] = {}

    def locate(self, path: str) -> Node:
        """Return a file that the command was told of."""
        return Node(path if path == STDIN else normpath(join(self.machine.directory, path)))

    def name(self, path: str) -> str:
        """Return a file as a person in the working directory would look for it."""
        if path == STDIN:
            return "standard input"
        relative = relpath(path, self.machine.directory)
        return path if relative.startswith("../../") else relative

    def read_text(self, file: Node, key: KeyPath = (), cure: str = "") -> str | None:
        """Return the text of a file, None if that is refused. `key` names it; `cure` is for one that is missing."""
        try:
            if file.value not in self._contents:
                self._contents[file.value] = self.machine.read(file.value)
            return decode_text(self._contents[file.value])
        except OSError as error:
            is_missing = isinstance(error, FileNotFoundError)
            why = f"is missing: {cure or 'check the path'}" if is_missing else f"cannot be read: {error.strerror}"
            if file.written:
                self.findings.refuse(file.place, key, f"names {file.written}, which {why}")
            else:
                self.findings.refuse(Place(self.name(file.value), 0), (), why)
        except ValueError as error:
            self.findings.refuse(Place(self.name(file.value), 0), (), str(error))
        return None

    def read_documents(self, file: Node, key: KeyPath = ()) -> list[Node] | None:
        """Return the YAML documents of a file that are not empty, None if it cannot be read."""
        if self._documents.get(file.value) is None:
            text = self.read_text(file, key)
            parsed = None if text is None else self.machine.parse(text, self.name(file.value), self.findings)
            self._documents[file.value] = parsed and [one for one in parsed if one.value is not None]
        return self._documents[file.value]
