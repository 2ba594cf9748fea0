"""Sanitize all command output to prevent terminal escape sequence injection.

Labels, commands and messages may come from other users. Control characters are therefore printed as escapes such as
`\\u001b`, and color codes are kept only if they are reset within the same string. Text after a line break is indented,
so that untrusted text cannot forge a line of output. Use `echo_lines` for text whose line breaks are all trusted.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, TextIO

from cloudless.cli.output.broken_pipe import BinaryOutput

_REDRAW = "\r\x1b[K"
"""The escape sequence that makes a progress line overwrite the previous line."""
_USAGE = "Usage: "
"""The prefix of the help and usage text that click prints."""
_RESET = "\x1b[0m"
_COLORED_TEXT = re.compile(r"((?:\x1b\[(?:(?:[0-2]|3[0-7]|9[0-7]);?)+m)+)([^\x1b]*)\x1b\[0m|\x1b\[0m")
_COLOR_CODE = re.compile(r"(\x1b\[[0-9;:]*m)")


class GuardedStream:
    """A wrapper for standard output or standard error that escapes control characters in text.

    Bytes that are written to `buffer` are not modified. If the reader of the pipe has exited, text is discarded and
    `is_broken` is set. Other text first erases the progress line of `progress_stream`, which defaults to this stream.
    """

    def __init__(self, stream: TextIO, progress_stream: GuardedStream | None = None) -> None:
        self.unguarded = stream
        self._progress_stream = progress_stream or self
        self._has_progress_line = False
        self.is_broken = False

    @property
    def buffer(self) -> BinaryOutput:
        return BinaryOutput(self.unguarded.buffer)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.unguarded, name)

    def write(self, text: str) -> int:
        """Write text with control characters escaped. Every line after the first is indented."""
        if "\n" in text[:-1] and not text.startswith(_USAGE):
            start = len(text) - len(text.lstrip("\n"))
            text = text[:start] + re.sub(r"\n(?=[^\n])", "\n    ", text[start:])
        return self.write_lines(text)

    def write_lines(self, text: str) -> int:
        """Write multi-line text with control characters escaped. Line breaks are kept, and no indentation is added.

        Use this method only if the line breaks are trusted.
        """
        if not text.replace("\n", "").isprintable():
            prefix = _REDRAW if text.startswith(_REDRAW) else ""
            text = prefix + _sanitize(text.removeprefix(prefix))
        return self.write_raw(text)

    def write_raw(self, text: str) -> int:
        """Write text directly to the underlying stream, without escaping control characters."""
        if text.startswith(_REDRAW):
            self._has_progress_line = text != _REDRAW and not text.endswith("\n")
        elif text:
            self._progress_stream.erase_progress_line()
        try:
            return self.unguarded.write(text)
        except BrokenPipeError:
            self.is_broken = True
            return len(text)

    def erase_progress_line(self) -> None:
        if self._has_progress_line:
            self.write_raw(_REDRAW)
            self.flush()

    def flush(self) -> None:
        try:
            self.unguarded.flush()
        except BrokenPipeError:
            self.is_broken = True


def echo_lines(text: str) -> None:
    """Print multi-line text without indenting it.

    Use this only for formats such as JSON, in which untrusted values cannot contain line breaks.
    """
    stream: Any = sys.stdout
    if isinstance(stream, GuardedStream):  # Programs get the exact text, and terminals get sanitized text.
        write = stream.write_lines if stream.isatty() else stream.write_raw
    else:
        write = stream.write
    write(text.rstrip("\n") + "\n")
    stream.flush()


def echo_bytes(content: bytes) -> None:
    """Write the bytes in `content` to stdout. If stdout is a terminal, control characters are escaped."""
    stream: Any = sys.stdout
    if stream.isatty():
        content = b"\n".join(sanitize_output(line) for line in content.split(b"\n")).rstrip(b"\n") + b"\n"
    stream.flush()
    stream.buffer.write(content)
    stream.buffer.flush()


@contextmanager
def guard_terminal() -> Iterator[None]:
    """Sanitize standard output and standard error while the `with` block runs."""
    original = sys.stdout, sys.stderr
    stderr = GuardedStream(sys.stderr)
    sys.stdout, sys.stderr = GuardedStream(sys.stdout, stderr), stderr  # type: ignore[assignment]
    try:
        yield
    finally:
        sys.stdout, sys.stderr = original


def release_terminal() -> None:
    """Stop sanitizing stdout and stderr. Call this before a server starts. The server's logger sanitizes its own
    output.
    """
    sys.stdout = getattr(sys.stdout, "unguarded", sys.stdout)
    sys.stderr = getattr(sys.stderr, "unguarded", sys.stderr)


def sanitize_output(line: bytes) -> bytes:
    """Sanitize a line of program output for display on a terminal.

    Colors are kept. Other control sequences, such as those that move the cursor or set the window title, have no
    effect.
    """
    from cloudless.core.text.control_characters import escape_controls

    if line.isascii() and b"\x1b" not in line and line.translate(None, b"\t").decode().isprintable():
        return line
    # Keep only the final state of a progress bar.
    text = line.decode(errors="replace").rstrip("\r").rpartition("\r")[2]
    parts = _COLOR_CODE.split(text.replace("\x1b[K", ""))
    shown = [part if _COLOR_CODE.fullmatch(part) else escape_controls(part, lines=True) for part in parts]
    return ("".join(shown) + (_RESET if len(parts) > 1 else "")).encode()


def _sanitize(text: str) -> str:
    from cloudless.core.text.control_characters import escape_controls

    text = text.replace("\r\n", "\n")
    parts, end = [], 0
    for styled in _COLORED_TEXT.finditer(text):
        parts += [escape_controls(text[end : styled.start()], lines=True), styled[1] or ""]
        parts += [escape_controls(styled[2] or "", lines=True), _RESET]
        end = styled.end()
    return "".join([*parts, escape_controls(text[end:], lines=True)])


def has_terminal() -> bool:
    """Return whether a terminal is available for prompts, even if standard input is redirected."""
    try:
        os.close(os.open("/dev/tty", os.O_RDWR | os.O_NOCTTY))
    except OSError:
        return sys.stdin.isatty()
    return True
