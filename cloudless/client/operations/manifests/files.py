"""Read manifests from files, directories and standard input, and combine them into a single request.

Several files are therefore applied as one change and planned together. When a coordinator reports a problem by its
position in the combined text (`document 7`), the position is replaced with the name of the source file.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from cloudless.client.operations.manifests.examples import PREFIX, find_example, suggest_example
from cloudless.core.text.encodings import InvalidTextError
from cloudless.errors import FieldViolation, InvalidSpec, TooLarge

EXTENSIONS = (".json", ".yaml", ".yml")
"""The file extensions that are read from a directory."""
STDIN = "-"
_DOCUMENT = re.compile(r"\bdocument (\d+)\b")
_DOCUMENT_START = re.compile(r"(\s*(#.*)?\n)*(---|%)")
"""Matches YAML text that starts with an explicit document marker or a directive."""


@dataclass(frozen=True, slots=True)
class Manifests:
    """The combined manifest text for a request.

    If the text comes from several files, `sources` lists the source file of each document.
    """

    text: str
    sources: tuple[str, ...] = ()
    defaulted_names: tuple[str, ...] = ()
    """The workloads whose missing namespace was filled in."""

    @contextmanager
    def map_errors_to_files(self) -> Iterator[None]:
        """Rewrite manifest validation errors so that they refer to file names instead of document numbers. This applies
        to errors that are raised inside the `with` block.
        """
        try:
            yield
        except InvalidSpec as error:
            if self.sources:
                problems = [
                    replace(
                        problem,
                        field=self._replace_document_numbers(problem.field),
                        message=self._replace_document_numbers(problem.message),
                    )
                    for problem in error.problems
                ]
                raise InvalidSpec(problems, hint=error.hint) from error
            raise

    def _replace_document_numbers(self, text: str) -> str:
        def lookup_source(match: re.Match[str]) -> str:
            number = int(match[1])
            return self.sources[number - 1] if 0 < number <= len(self.sources) else match[0]

        return _DOCUMENT.sub(lookup_source, text)


def read_manifests(
    names: Sequence[str], *, recursive: bool = False, read_stdin: Callable[[], bytes] | None = None
) -> Manifests:
    """Read and combine the given manifest files in order.

    The files in a directory are sorted by name. If `read_stdin` is given, it provides the content of the file `-`.
    Raises InvalidSpec if a file cannot be read.
    """
    if not names:
        raise InvalidSpec([FieldViolation("", "at least one manifest file or directory is required")])
    files = [file for name in names for file in list_manifest_files(name, recursive=recursive)]
    texts = [(name, read_manifest_file(name, read_stdin)) for name in files]
    return Manifests(texts[0][1]) if len(texts) == 1 else _join(texts)


def list_manifest_files(name: str, *, recursive: bool) -> list[str]:
    if name.startswith(PREFIX):
        return [find_example(name)]
    if name == STDIN or not Path(name).is_dir():
        return [name]
    files = Path(name).rglob("*") if recursive else Path(name).iterdir()
    matches = sorted(str(file) for file in files if file.suffix.lower() in EXTENSIONS and file.is_file())
    if not matches:
        raise InvalidSpec(
            [
                FieldViolation(
                    name, f"the directory contains no manifest files ({', '.join(EXTENSIONS[:-1])} or {EXTENSIONS[-1]})"
                )
            ]
        )
    return matches


def read_manifest_file(name: str, read_stdin: Callable[[], bytes] | None) -> str:
    from cloudless.core.text.encodings import decode_text

    try:
        return decode_text(read_stdin() if read_stdin and name == STDIN else Path(name).read_bytes())
    except OSError as error:
        raise InvalidSpec([FieldViolation(name, (error.strerror or str(error)) + suggest_example(name))]) from error
    except ValueError as error:
        line = error.line if isinstance(error, InvalidTextError) else 0
        raise InvalidSpec([FieldViolation(name, str(error), line=line)]) from error


def _join(texts: list[tuple[str, str]]) -> Manifests:
    """Combine several manifest files into one multi-document YAML text.

    Each file is parsed separately first, so that a syntax error in one file cannot affect the next file.
    """
    import json

    from cloudless.adapters.yaml_documents import DOCUMENTS_MAX, TEXT_BYTES_MAX, load_documents

    parts: list[str] = []
    sources: list[str] = []
    problems: list[FieldViolation] = []
    for name, text in texts:
        label = "standard input" if name == STDIN else name
        try:
            documents = load_documents(text)
        except InvalidSpec as error:
            problems += [FieldViolation(label, problem.message) for problem in error.problems]
            continue
        several = len(documents) > 1
        if several and text.lstrip()[:1] == "{":  # Unlike JSON, YAML requires a separator between documents.
            parts += [f"---\n{json.dumps(document)}" for document in documents]
        elif documents:
            parts.append(text.rstrip() if _DOCUMENT_START.match(text) else f"---\n{text.rstrip()}")
        sources += [label + (f", document {number}" if several else "") for number in range(1, len(documents) + 1)]
    if problems:
        raise InvalidSpec(problems)
    joined = "\n...\n".join(parts) + "\n"
    if len(sources) > DOCUMENTS_MAX or len(joined.encode()) > TEXT_BYTES_MAX:
        raise TooLarge(
            f"the {len(texts)} manifest files exceed the request limit of {DOCUMENTS_MAX} documents or "
            f"{TEXT_BYTES_MAX >> 20} MiB",
            hint="split the manifest files across several commands to stay within the request limit",
        )
    return Manifests(joined, tuple(sources))
