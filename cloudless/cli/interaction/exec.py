"""Connect the local terminal to a command that runs in a task.

With a TTY, the local terminal is in raw mode while the command runs. All keystrokes, including Ctrl-C, and window size
changes are forwarded.
"""

from __future__ import annotations

import os
import select
import shutil
import signal
import sys
import termios
import threading
import tty
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from cloudless.cli.output.broken_pipe import OutputClosedError
from cloudless.client.operations.tasks.exec import INPUT_BYTES, ExecSession, start_command
from cloudless.client.transport.sync_client import Client


def run_command(
    client: Client, task_id: str, command: Sequence[str], *, stdin: bool, terminal: bool, user: str = ""
) -> int:
    """Run a command in a task and return its exit code. Raises Unavailable if the connection is lost first."""
    size = shutil.get_terminal_size() if terminal else None
    finished = threading.Event()
    try:
        with (
            start_command(client, task_id, command, stdin=stdin, terminal_size=size, user=user) as session,
            _attach_terminal(session, raw=terminal and stdin, resizes=terminal),
        ):
            if stdin:
                threading.Thread(
                    target=_forward_input, args=(session, finished), name="exec-input", daemon=True
                ).start()
            for name, data in session.read_output():
                stream = sys.stderr.buffer if name == "stderr" else sys.stdout.buffer
                stream.write(data)
                stream.flush()
            return session.exit_code
    except OutputClosedError:
        return 128 + signal.SIGPIPE  # the remote command is stopped, as a local command would be
    finally:
        finished.set()


def _forward_input(session: ExecSession, finished: threading.Event) -> None:
    handle = sys.stdin.fileno()
    while True:
        try:
            select.select([handle], [], [])
            if finished.is_set():  # The input belongs to a later prompt.
                return None
            data = os.read(handle, INPUT_BYTES)
        except OSError:
            data = b""
        if not data:
            return session.close_input()
        session.write_input(data)


@contextmanager
def _attach_terminal(session: ExecSession, *, raw: bool, resizes: bool) -> Iterator[None]:
    """Put the local terminal into raw mode for an interactive command. Window size changes are forwarded, and the
    terminal is restored on exit.
    """
    handle = sys.stdin.fileno()
    raw = raw and os.isatty(handle)
    saved_attributes: list[Any] = termios.tcgetattr(handle) if raw else []
    saved_handler: Any = None
    if resizes:
        saved_handler = signal.signal(
            signal.SIGWINCH, lambda number, frame: session.resize_terminal(*shutil.get_terminal_size())
        )
    try:
        if raw:
            tty.setraw(handle)
        yield
    finally:
        if raw:
            termios.tcsetattr(handle, termios.TCSADRAIN, saved_attributes)
        if resizes:
            signal.signal(signal.SIGWINCH, saved_handler)
