"""Command groups that import their commands on first use.

A group declares its commands as `name -> (module:attribute, one-line help)`, so listing the commands imports nothing.
Aliases are alternative command names. They are accepted everywhere but never shown in help.
"""

from __future__ import annotations

import importlib
import re
from collections.abc import Mapping
from typing import Any

import click

from cloudless.cli.options.help import TieredHelpCommand

ALIASES: Mapping[str, tuple[str, ...]] = {
    "ls": ("list",),
    "inspect": ("get",),
    "rm": ("delete", "remove", "revoke"),
}
"""Command names that are common in other tools. Each selects the first listed command that the group has.

A real command or an alias of the group with the same name takes precedence.
"""

_SHORT_HELP_LENGTH_MAX = 140
"""Maximum length of a command summary. It fits the first sentence of every command, so no summary is truncated."""


class LazyGroup(TieredHelpCommand, click.Group):
    """A click group that supports aliases and imports its commands on first use."""

    def __init__(
        self,
        *args: Any,
        lazy: Mapping[str, tuple[str, str]] | None = None,
        aliases: Mapping[str, str] | None = None,
        **kwargs: Any,
    ) -> None:
        super().__init__(*args, **kwargs)
        self._lazy = dict(lazy or {})
        self._aliases = dict(aliases or {})

    def list_commands(self, ctx: click.Context) -> list[str]:
        # Keep the declaration order so that related commands appear together.
        return [*self._lazy, *self.commands]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        candidates = (cmd_name, self._aliases.get(cmd_name, ""), *ALIASES.get(cmd_name, ()))
        name = next(filter(self._has_command, candidates), cmd_name)
        if name not in self._lazy:
            return self.commands.get(name)
        module, _, attribute = self._lazy[name][0].partition(":")
        command: click.Command = getattr(importlib.import_module(module), attribute)
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        name = args[0]
        if not name.startswith("-") and self.get_command(ctx, name) is None and not ctx.resilient_parsing:
            ctx.fail(f"no such command: {name}{self._suggestion(name)}")
        resolved = super().resolve_command(ctx, args)
        if ctx.resilient_parsing and resolved[1] is not None:
            _complete_paths(resolved[1])
        return resolved

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        rows = [(name, text) for name, (_, text) in self._lazy.items()]
        rows += [(name, command.get_short_help_str(_SHORT_HELP_LENGTH_MAX)) for name, command in self.commands.items()]
        with formatter.section("Commands"):
            formatter.write_dl(rows)

    def _has_command(self, name: str) -> bool:
        return name in self._lazy or name in self.commands

    def _suggestion(self, name: str) -> str:
        import difflib

        matches = difflib.get_close_matches(name, [*self._lazy, *self.commands], n=1)
        return f"; did you mean {matches[0]}?" if matches else ""


def _complete_paths(command: click.Command) -> None:
    """Enable shell path completion for parameters whose metavar is FILE or DIR. The commands validate these paths
    themselves.
    """
    for parameter in command.params:
        metavar = parameter.metavar or parameter.human_readable_name.upper()
        if parameter.type is click.STRING and re.search(r"\b(FILE|DIR)\b", metavar):
            parameter.type = click.Path(readable=False, allow_dash=True)
