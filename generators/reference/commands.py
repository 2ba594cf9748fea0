"""Generate the command reference from the CLI's help."""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterable, Iterator

import click

from cloudless.cli.main import cli
from cloudless.cli.options.compose_project import build_project_options
from cloudless.cli.options.global_options import build_options

_HEADER = """\
# Commands

<!-- `python -m generators.reference` generates this page. -->

This page lists every command with its own options. [Command line](../guides/command-line.md) describes the
[common options](../guides/command-line.md#common-options),
the [Compose options](../guides/command-line.md#compose-options) and the exit
codes."""


def render_page() -> str:
    shared = set(_list_rows([*build_options(on_program=False), *build_project_options()], click.Context(cli)))
    blocks = [_HEADER]
    for context in _walk(click.Context(cli, info_name="cloudless")):
        blocks += _describe_command(context, shared)
    return "\n\n".join(blocks) + "\n"


def _walk(parent: click.Context) -> Iterator[click.Context]:
    if isinstance(group := parent.command, click.Group):
        for name in sorted(group.list_commands(parent)):
            command = group.get_command(parent, name)
            assert command is not None
            context = click.Context(command, parent, name)
            yield context
            yield from _walk(context)


def _describe_command(context: click.Context, shared: set[str]) -> Iterator[str]:
    command, name = context.command, context.command_path.removeprefix("cloudless ")
    yield f"{'###' if ' ' in name else '##'} {name}"
    if not isinstance(command, click.Group) or command.invoke_without_command:
        yield f"```text\n{' '.join([context.command_path, *command.collect_usage_pieces(context)])}\n```"
    for text in filter(None, (command.help, command.epilog)):
        for paragraph in inspect.cleandoc(text).split("\n\n"):
            is_verbatim = paragraph.startswith("\b\n")
            yield f"```text\n{inspect.cleandoc(paragraph[1:])}\n```" if is_verbatim else _escape(paragraph)
    if rows := [row for row in _list_rows(command.params, context) if row not in shared]:
        yield "\n".join(rows)


def _list_rows(parameters: Iterable[click.Parameter], context: click.Context) -> Iterator[str]:
    for option in parameters:
        if isinstance(option, click.Option) and (record := option.get_help_record(context)):
            yield f"- `{record[0]}`: {_escape(record[1])}".removesuffix(": ")


def _escape(text: str) -> str:
    """Join the lines, and escape Markdown syntax outside code spans."""
    escaped = re.sub(r"(`[^`]*`)|[*\[\]]", lambda match: match[1] or f"\\{match[0]}", " ".join(text.split()))
    return re.sub(r"(`[^`]*`)|<", lambda match: match[1] or "&lt;", escaped)
