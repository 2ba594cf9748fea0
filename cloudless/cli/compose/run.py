"""Attach the terminal to the one-off task of `compose run`.

It is not possible to attach to a task's main process, and the task's log stores only text. If the command needs
standard input or exact output, the task therefore runs `sleep`, and the command is started in it through `exec`. This
requires that the image's entrypoint is known and that the image contains `sleep`.
"""

from __future__ import annotations

import os
import stat
import sys
from typing import TextIO

import click

from cloudless.cli.interaction.exec import run_command
from cloudless.client.compose.deployment.invocation import Invocation
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.run import (
    RunOptions,
    build_sleep_manifest,
    can_sleep,
    find_command,
    follow_task,
    prepare_one_off,
    start_one_off,
)
from cloudless.client.compose.writable_folders.generated_files import download_generated_files
from cloudless.core.compose.plan.manifests import Manifest
from cloudless.errors import PermanentError

_REPLACEMENT_CHARACTER = "\ufffd".encode()
"""Docker writes this character to the log in place of bytes that are not UTF-8."""
_S6_ENTRYPOINT = "/init"


def run_once(
    invocation: Invocation, prepared: PreparedProject, options: RunOptions, *, interactive: bool, terminal: bool
) -> int:
    """Run a one-off command for a Compose service and return its exit code. The service's dependencies are started
    first.
    """
    manifest = prepare_one_off(invocation, prepared, options)
    with download_generated_files(invocation, prepared, options, manifest):
        return _run_task(invocation, prepared, options, manifest, interactive=interactive, terminal=terminal)


def _run_task(
    invocation: Invocation,
    prepared: PreparedProject,
    options: RunOptions,
    manifest: Manifest,
    *,
    interactive: bool,
    terminal: bool,
) -> int:
    has_input = interactive and _has_input()
    saves_output = interactive and bool(options.command) and _saves_output(terminal=terminal)
    has_warned = False
    if has_input or saves_output:
        command = find_command(manifest["spec"])
        reason = "the entrypoint is unknown because the image is not on this machine; specify it with --entrypoint"
        if command[:1] == [_S6_ENTRYPOINT] and not has_input:
            reason = f"the entrypoint {_S6_ENTRYPOINT} must be the container's main process"
        elif command:
            with start_one_off(invocation, prepared, options, build_sleep_manifest(manifest)) as task:
                if task.state == "RUNNING" and can_sleep(invocation.client, task):
                    terminal = terminal and sys.stdin.isatty() and sys.stdout.isatty()
                    return run_command(invocation.client, task.desired.id, command, stdin=has_input, terminal=terminal)
            has_warned = True
            detail = "" if task.state == "RUNNING" else f" ({task.observed.message})"
            reason = f"this requires `sleep`, which failed to start in the container{detail}"
        limit = "standard input is not forwarded to the command" if has_input else "the output is limited to text"
        click.echo(f"note: {limit}: {reason}", err=True)
    return _run_as_main_process(invocation, prepared, options, manifest, warns=not has_warned)


def _run_as_main_process(
    invocation: Invocation, prepared: PreparedProject, options: RunOptions, manifest: Manifest, *, warns: bool
) -> int:
    """Run the command and print its log. Raises PermanentError if redirected output has lost bytes."""
    is_altered = False

    def write(stream: str, data: bytes) -> None:
        nonlocal is_altered
        is_altered = is_altered or (stream == "stdout" and _REPLACEMENT_CHARACTER in data)
        _write_output(stream, data)

    with start_one_off(invocation, prepared, options, manifest, warns=warns) as task:
        exit_code = follow_task(invocation.client, task, write, options.timeout_s)
    if is_altered and not exit_code and not sys.stdout.isatty():
        raise PermanentError(
            "the command succeeded, but its output is corrupt because the container's log replaced bytes that are "
            "not text",
            hint="use `cloudless compose exec -T SERVICE COMMAND` or `cloudless compose run -T --entrypoint PROGRAM "
            "SERVICE ARGUMENTS`, which transfer binary output unchanged",
        )
    return exit_code


def _write_output(stream: str, data: bytes) -> None:
    output = sys.stdout.buffer if stream == "stdout" else sys.stderr.buffer
    output.write(data + (b"\n" if stream == "error" else b""))
    output.flush()


def _has_input() -> bool:
    mode = _find_file_mode(sys.stdin)
    return bool(mode) and (sys.stdin.isatty() or stat.S_ISFIFO(mode) or stat.S_ISREG(mode))


def _saves_output(*, terminal: bool) -> bool:
    """Return whether the output goes to a file, or to a pipe after the user has passed `-T`."""
    mode = _find_file_mode(sys.stdout)
    return stat.S_ISREG(mode) or (stat.S_ISFIFO(mode) and not terminal)


def _find_file_mode(stream: TextIO) -> int:
    try:
        return os.fstat(stream.fileno()).st_mode
    except (OSError, ValueError):
        return 0
