"""The manifests that a command takes: files, folders and standard input, read into the one text of one request.

So several files are one change, and a plan sees them together. What a coordinator says of the whole text
(`document 7`) is told of the file that it is in.
"""

from __future__ import annotations

import functools
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from cloudless.cli.options.examples import PREFIX, find_example, suggest_example
from cloudless.errors import InvalidSpec, Problem, TooLarge

ENDINGS = (".json", ".yaml", ".yml")
"""Which files of a folder are read."""
_STDIN = "-"
_DOCUMENT = re.compile(r"\bdocument (\d+)\b")
_BEGUN = re.compile(r"(\s*(#.*)?\n)*(---|%)")
"""A text that begins its first document itself."""


@dataclass(frozen=True, slots=True)
class Manifests:
    """The text for a request; of several files also which document came from where."""

    text: str
    places: tuple[str, ...] = ()
    defaulted_names: tuple[str, ...] = ()
    """The workloads whose missing namespace was filled in."""

    @contextmanager
    def named(self) -> Iterator[None]:
        """Let the problems that are raised in the block name the files."""
        try:
            yield
        except InvalidSpec as error:
            if self.places:
                problems = [Problem(self._name(one.field), self._name(one.message)) for one in error.problems]
                raise InvalidSpec(problems, hint=error.hint) from error
            raise

    def _name(self, text: str) -> str:
        def place(match: re.Match[str]) -> str:
            number = int(match[1])
            return self.places[number - 1] if 0 < number <= len(self.places) else match[0]

        return _DOCUMENT.sub(place, text)


def manifest_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add FILE arguments, -f and -R; the command gets `manifests`, what they hold."""

    @functools.wraps(command)
    def read(*, files: tuple[str, ...], filenames: tuple[str, ...], recursive: bool, **others: Any) -> Any:
        return command(manifests=read_manifests((*filenames, *files), recursive=recursive), **others)

    for option in (
        click.option("--recursive", "-R", is_flag=True, help="Also read the folders in a folder."),
        click.option(
            "--filename",
            "-f",
            "filenames",
            multiple=True,
            metavar="FILE|DIR|-",
            help="Same as the argument. YAML or JSON; of a folder all .yaml, .yml and .json files; - reads standard "
            "input; example:hello is one that comes with cloudless. May be repeated.",
        ),
        click.argument("files", nargs=-1, metavar="[FILE|DIR|-]…"),
    ):
        read = option(read)
    return read


def read_manifests(names: tuple[str, ...], *, recursive: bool = False) -> Manifests:
    """Return what the files hold, in the order they are named; those of a folder by name.

    Raises UsageError without a file, InvalidSpec for those that cannot be read.
    """
    if not names:
        raise click.UsageError("give a manifest FILE, a folder, or - for standard input")
    found = [file for name in names for file in _list_files(name, recursive=recursive)]
    if found.count(_STDIN) > 1:
        raise click.UsageError("standard input can be read once only: give - once")
    texts = [(name, _read(name)) for name in found]
    return Manifests(texts[0][1]) if len(texts) == 1 else _join(texts)


def _list_files(name: str, *, recursive: bool) -> list[str]:
    if re.match(r"https?://", name):
        raise click.UsageError(f"{name} is not a file: `curl -fsS {name} | cloudless … -f -` reads from the web")
    if name.startswith(PREFIX):
        return [find_example(name)]
    if name == _STDIN or not Path(name).is_dir():
        return [name]
    files = Path(name).rglob("*") if recursive else Path(name).iterdir()
    held = sorted(str(file) for file in files if file.suffix.lower() in ENDINGS and file.is_file())
    if not held:
        raise InvalidSpec([Problem(name, f"contains no {', '.join(ENDINGS[:-1])} or {ENDINGS[-1]} file")])
    return held


def _read(name: str) -> str:
    from cloudless.core.text.encodings import decode_text

    try:
        return decode_text(sys.stdin.buffer.read() if name == _STDIN else Path(name).read_bytes())
    except OSError as error:
        raise InvalidSpec([Problem(name, (error.strerror or str(error)) + suggest_example(name))]) from error
    except ValueError as error:
        raise InvalidSpec([Problem(name, str(error))]) from error


def _join(texts: list[tuple[str, str]]) -> Manifests:
    """Return the texts as documents of one; each is read here first, so that one fault does not blur the next file."""
    import json

    from cloudless.adapters.yaml_documents import DOCUMENTS_MAX, TEXT_BYTES_MAX, load_documents

    parts: list[str] = []
    places: list[str] = []
    problems: list[Problem] = []
    for name, text in texts:
        shown = "standard input" if name == _STDIN else name
        try:
            documents = load_documents(text)
        except InvalidSpec as error:
            problems += [Problem(shown, one.message) for one in error.problems]
            continue
        several = len(documents) > 1
        if several and text.lstrip()[:1] == "{":  # JSON needs nothing between documents, YAML does
            parts += [f"---\n{json.dumps(document)}" for document in documents]
        elif documents:
            parts.append(text.rstrip() if _BEGUN.match(text) else f"---\n{text.rstrip()}")
        places += [shown + (f", document {number}" if several else "") for number in range(1, len(documents) + 1)]
    if problems:
        raise InvalidSpec(problems)
    joined = "\n...\n".join(parts) + "\n"
    if len(places) > DOCUMENTS_MAX or len(joined.encode()) > TEXT_BYTES_MAX:
        what = f"{len(texts)} files are too much for one change: at most {DOCUMENTS_MAX} documents and "
        raise TooLarge(what + f"{TEXT_BYTES_MAX >> 20} MiB", hint="give fewer at a time")
    return Manifests(joined, tuple(places))
