"""Two levels of help: `--help` shows the everyday options, and `--help-all` adds the expert options."""

from __future__ import annotations

import click

_SHOWS_ALL = "cloudless.help_all"
_EXPERT_FLAGS = frozenset({"--if-revision", "--join-address", "--leaf-lifetime", "--request-id"})
"""Flags that are expert options in every command that declares them."""


class ExpertOption(click.Option):
    """An option that only `--help-all` lists."""


def shows_all(ctx: click.Context) -> bool:
    return _SHOWS_ALL in ctx.meta


def _print_full_help(ctx: click.Context, _: click.Parameter, requested: bool) -> None:
    if requested and not ctx.resilient_parsing:
        ctx.meta[_SHOWS_ALL] = True
        click.echo(ctx.get_help(), color=ctx.color)
        ctx.exit()


_HELP_ALL = click.Option(
    ["--help-all"],
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_print_full_help,
    help="Also show the global and expert options.",
)


class TieredHelpCommand(click.Command):
    """A command that accepts `--help-all`, and omits expert options from `--help`."""

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        return [*super().get_params(ctx), _HELP_ALL]

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        options = [parameter for parameter in self.get_params(ctx) if isinstance(parameter, click.Option)]
        expert = [option for option in options if isinstance(option, ExpertOption) or _EXPERT_FLAGS & {*option.opts}]
        everyday = [option for option in options if option not in expert and (expert or option is not _HELP_ALL)]
        for title, listed in (("Options", everyday), ("Global and expert options", expert if shows_all(ctx) else [])):
            if rows := [row for option in listed if (row := option.get_help_record(ctx))]:
                with formatter.section(title):
                    formatter.write_dl(rows)
        if isinstance(self, click.Group):
            self.format_commands(ctx, formatter)
