"""Load Compose files through I/O functions that the caller provides."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from posixpath import join, normpath, relpath

from cloudless.core.compose.project import KeyPath, SourceLocation
from cloudless.core.compose.resolve.diagnostics import Diagnostics
from cloudless.core.compose.resolve.document_tree import Node
from cloudless.core.text.encodings import decode_text

STDIN = "-"


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalMachine:
    """Provides access to the files and the environment from which a project is loaded.

    - `directory`: the working directory.
    - `read`: reads an absolute path or STDIN, and raises OSError on failure.
    - `is_file`: returns whether a path exists and is not a directory.
    - `parse`: takes a file's text and name, returns its YAML documents, and reports any problems.
    """

    directory: str
    home: str
    environment: Mapping[str, str] = field(repr=False)
    read: Callable[[str], bytes]
    is_file: Callable[[str], bool]
    parse: Callable[[str, str, Diagnostics], list[Node] | None]


class FileLoader:
    """Reads and caches files, because a pipe can only be read once.

    A file is identified by a node whose value is the absolute path.
    """

    def __init__(self, machine: LocalMachine, findings: Diagnostics | None = None) -> None:
        self.machine = machine
        self.findings = findings or Diagnostics()
        self._contents: dict[str, bytes] = {}
        self._documents: dict[str, list[Node] | None] = {}

    def locate(self, path: str) -> Node:
        """Resolve a user-supplied file path relative to the working directory. The result is a document tree node."""
        return Node(path if path == STDIN else normpath(join(self.machine.directory, path)))

    def name(self, path: str) -> str:
        """Return the path of a file as it is shown in errors and warnings. The result is relative to the working
        directory unless it would start with `../../`.
        """
        if path == STDIN:
            return "standard input"
        relative = relpath(path, self.machine.directory)
        return path if relative.startswith("../../") else relative

    def list_read_files(self) -> tuple[str, ...]:
        """Return the display names of the Compose files that were read, followed by the env files."""
        return tuple(map(self.name, dict.fromkeys((*self._documents, *self._contents))))

    def read_text(self, file: Node, key: KeyPath = (), hint: str = "") -> str | None:
        """Return the text of a file. If the file cannot be read, report an error and return None.

        `key` is the setting that references the file. `hint` is shown if the file is missing.
        """
        try:
            if file.value not in self._contents:
                self._contents[file.value] = self.machine.read(file.value)
            return decode_text(self._contents[file.value])
        except OSError as error:
            is_missing = isinstance(error, FileNotFoundError)
            problem = f"is missing; {hint or 'check the path'}" if is_missing else f"cannot be read: {error.strerror}"
            if file.source_text:
                self.findings.add_error(file.place, key, f"{file.source_text} {problem}")
            else:
                self.findings.add_error(SourceLocation(self.name(file.value), 0), (), f"the file {problem}")
        except ValueError as error:
            self.findings.add_error(SourceLocation(self.name(file.value), 0), (), str(error))
        return None

    def read_documents(self, file: Node, key: KeyPath = ()) -> list[Node] | None:
        """Return the non-empty YAML documents in a file, or None if the file cannot be read."""
        if self._documents.get(file.value) is None:
            text = self.read_text(file, key)
            parsed = None if text is None else self.machine.parse(text, self.name(file.value), self.findings)
            self._documents[file.value] = parsed and [document for document in parsed if document.value is not None]
        return self._documents[file.value]
