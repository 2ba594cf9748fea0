"""Show the progress of a command with one line per step.

On a terminal, the line of the current step or wait is updated in place. The live display of `rich` is not used, because
`terminal.py` escapes the sequences that move the cursor.
"""

from __future__ import annotations

import shutil
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

import click

from cloudless.client.progress import ProgressEvent, ProgressKind, WaitDelay, WaitStatus
from cloudless.core.text.folder_names import replace_folder_names

if TYPE_CHECKING:
    from cloudless.etcd.progress import ProgressReporter

BAR_WIDTH = 10

Detail = Callable[[str], None]
"""A callback that reports what the current step is waiting for."""


class Progress:
    """Print progress steps to stderr.

    Without a terminal, only the result of each step, messages and the delays of a wait are printed. With `verbose`,
    every new reason of a wait gets its own line.
    """

    def __init__(self, *, verbose: bool = False) -> None:
        self._verbose = verbose
        self._shown = self._wait_line = ""
        self._terminal = sys.stderr.isatty()
        self._goal = self._last = ""
        self._started_s = 0.0

    @contextmanager
    def step(self, goal: str) -> Iterator[Detail]:
        """Show a progress line for one step while the `with` block runs, then print the elapsed time.

        The block can call the yielded function to report what it is waiting for.
        """
        self._start_step(goal)
        try:
            yield self._update_step
        except BaseException:
            self._fail_step(goal)
            raise
        self._finish_step(goal)

    def print_event(self, event: ProgressEvent) -> None:
        """Print a progress event of the client library."""
        message = replace_folder_names(event.message)
        match event.kind:
            case ProgressKind.STEP_STARTED:
                self._start_step(message)
            case ProgressKind.STEP_UPDATED:
                self._update_step(message, event.fraction)
            case ProgressKind.STEP_FINISHED:
                self._finish_step(message)
            case ProgressKind.STEP_FAILED:
                self._fail_step(message)
            case ProgressKind.WAITING:
                self._print_wait(event)
            case ProgressKind.INFO:
                self.print_line(message)
            case _:
                self.print_line(_format_event(event))

    def report(self, detail: Detail) -> ProgressReporter:
        """Return a callback that displays the progress of a download.

        On a terminal, the callback updates `detail`. Otherwise it prints one line for each download step.
        """
        printed: set[str] = set()

        def report(step: str, amount: str = "", /) -> None:
            detail(f"{step}: {amount}" if amount else step)
            if not self._terminal and step not in printed:
                printed.add(step)
                self.print_line(f"    {step}")

        return report

    def print_line(self, text: str) -> None:
        """Print a permanent line of output between progress updates."""
        self._end(text)
        if self._wait_line:
            self._show(self._wait_line)

    def _print_wait(self, event: ProgressEvent) -> None:
        if self._verbose:
            if not isinstance(event, WaitStatus | WaitDelay):
                self.print_line(_format_event(event))
        elif isinstance(event, WaitStatus):
            self._update_wait(event)
        elif isinstance(event, WaitDelay) and replace_folder_names(event.message) not in self._shown:
            self.print_line(_format_event(event))  # There is no terminal, or it is too narrow for the reason.

    def _update_wait(self, status: WaitStatus) -> None:
        if self._goal:
            self._update_step(replace_folder_names(status.message))
        else:
            self._wait_line = _format_event(status) if status.message else ""
            self._show(self._wait_line)

    def _start_step(self, goal: str) -> None:
        self._goal, self._last, self._started_s = goal, "", time.monotonic()
        self._show(f"  … {goal}")

    def _update_step(self, detail: str, fraction: float | None = None) -> None:
        if detail and detail != self._last:
            self._last = detail
            mark = "…" if fraction is None else f"[{'=' * round(fraction * BAR_WIDTH):<{BAR_WIDTH}}]"
            self._show(f"  {mark} {self._goal}: {detail}")

    def _finish_step(self, goal: str) -> None:
        self._goal = ""
        self._end(click.style("  ✓ ", fg="green") + f"{goal}  {time.monotonic() - self._started_s:.1f} s")

    def _fail_step(self, goal: str) -> None:
        self._goal = ""
        self._end(click.style("  ✗ ", fg="red") + goal + (f" ({self._last})" if self._last else ""))

    def _show(self, text: str) -> None:
        if self._terminal:
            columns = shutil.get_terminal_size().columns
            self._shown = text.partition("\n")[0][: columns - 1]
            _redraw(self._shown)

    def _end(self, text: str) -> None:
        if self._shown:
            _redraw("")
        click.echo(text, err=True)
        self._shown = ""


def _redraw(text: str) -> None:
    """Replace the current line. If colors are off, click would otherwise remove the sequence that erases it."""
    click.echo("\r\x1b[K" + text, err=True, nl=False, color=True)


def _format_event(event: ProgressEvent) -> str:
    return f"{event.kind}: {replace_folder_names(event.message)}"
