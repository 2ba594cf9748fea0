"""The one way to a person's terminal: whatever a command prints passes here, and cannot steer it.

Others chose the labels, commands and messages that are shown. So control characters come out as `\\u001b`, of colours
only those that end where they began are obeyed, and what follows a line break is indented: nobody can forge a line.
Text whose lines are all ours is printed by `echo_lines`.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, TextIO

from cloudless.cli.output.pipes import BinaryOutput

_REDRAW = "\r\x1b[K"
"""How a line of progress takes the place of the one before."""
_USAGE = "Usage: "
"""So begins what click prints of itself."""
_RESET = "\x1b[0m"
_COLOURED = re.compile(r"((?:\x1b\[(?:(?:[0-2]|3[0-7]|9[0-7]);?)+m)+)([^\x1b]*)\x1b\[0m|\x1b\[0m")
_COLOUR = re.compile(r"(\x1b\[[0-9;:]*m)")


class GuardedStream:
    """Standard output or error, whose `write` lets text through, and nothing else. Bytes go to `buffer` as they are.

    If the reader of the pipe has exited, text is discarded and `is_broken` is set.
    """

    def __init__(self, stream: TextIO) -> None:
        self.unguarded = stream
        self.is_broken = False

    @property
    def buffer(self) -> BinaryOutput:
        return BinaryOutput(self.unguarded.buffer)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.unguarded, name)

    def write(self, text: str) -> int:
        """Write a line, or a part of one; what follows it is indented."""
        if "\n" in text[:-1] and not text.startswith(_USAGE):
            begun = len(text) - len(text.lstrip("\n"))
            text = text[:begun] + re.sub(r"\n(?=[^\n])", "\n    ", text[begun:])
        return self.write_lines(text)

    def write_lines(self, text: str) -> int:
        """Write lines that are ours."""
        if not text.replace("\n", "").isprintable():
            begun = _REDRAW if text.startswith(_REDRAW) else ""
            text = begun + _tame(text.removeprefix(begun))
        return self.write_raw(text)

    def write_raw(self, text: str) -> int:
        """Write text without escaping it."""
        try:
            return self.unguarded.write(text)
        except BrokenPipeError:
            self.is_broken = True
            return len(text)

    def flush(self) -> None:
        try:
            self.unguarded.flush()
        except BrokenPipeError:
            self.is_broken = True


def echo_lines(text: str) -> None:
    """Print a text of several lines, such as JSON: in it, whatever others chose is in one line by its form."""
    stream: Any = sys.stdout
    if isinstance(stream, GuardedStream):  # a program reads what is meant, a terminal what is harmless
        write = stream.write_lines if stream.isatty() else stream.write_raw
    else:
        write = stream.write
    write(text.rstrip("\n") + "\n")
    stream.flush()


def echo_bytes(content: bytes) -> None:
    """Print a file as it is; on a terminal what would steer that is shown instead."""
    stream: Any = sys.stdout
    if stream.isatty():
        content = b"\n".join(tame_output(line) for line in content.split(b"\n")).rstrip(b"\n") + b"\n"
    stream.flush()
    stream.buffer.write(content)
    stream.buffer.flush()


@contextmanager
def guard_terminal() -> Iterator[None]:
    """Guard standard output and error while the block runs."""
    held = sys.stdout, sys.stderr
    sys.stdout, sys.stderr = GuardedStream(held[0]), GuardedStream(held[1])  # type: ignore[assignment]
    try:
        yield
    finally:
        sys.stdout, sys.stderr = held


def release_terminal() -> None:
    """Leave both to a server's log, which guards its lines itself."""
    sys.stdout = getattr(sys.stdout, "unguarded", sys.stdout)
    sys.stderr = getattr(sys.stderr, "unguarded", sys.stderr)


def tame_output(line: bytes) -> bytes:
    """Return a line of a program's output for a terminal: in its colours, but it moves no cursor and sets no title."""
    from cloudless.core.text.controls import show_controls

    if line.isascii() and b"\x1b" not in line and line.translate(None, b"\t").decode().isprintable():
        return line
    text = line.decode(errors="replace").rstrip("\r").rpartition("\r")[2]  # of a progress bar what is seen at the end
    parts = _COLOUR.split(text.replace("\x1b[K", ""))
    shown = [part if _COLOUR.fullmatch(part) else show_controls(part, lines=True) for part in parts]
    return ("".join(shown) + (_RESET if len(parts) > 1 else "")).encode()


def _tame(text: str) -> str:
    from cloudless.core.text.controls import show_controls

    text = text.replace("\r\n", "\n")
    found, end = [], 0
    for styled in _COLOURED.finditer(text):
        found += [show_controls(text[end : styled.start()], lines=True), styled[1] or ""]
        found += [show_controls(styled[2] or "", lines=True), _RESET]
        end = styled.end()
    return "".join([*found, show_controls(text[end:], lines=True)])


def has_terminal() -> bool:
    """Return whether somebody can be asked, whatever standard input is."""
    try:
        os.close(os.open("/dev/tty", os.O_RDWR | os.O_NOCTTY))
    except OSError:
        return sys.stdin.isatty()
    return True
