"""The options with which `logs` prints the proxies' requests instead of the tasks' output."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any

import click

from cloudless.cli.options.unsupported_options import ignores_formats, is_given

_FILTER_NAMES = ("statuses", "slower_than_ms", "request_id")
_OUTPUT_OPTIONS = ("previous", "no_log_prefix")


def _parse_statuses(ctx: click.Context, parameter: click.Parameter, values: tuple[str, ...]) -> list[str]:
    if not values:
        return []
    from cloudless.core.network.requests.request_filter import is_status_pattern

    patterns = [pattern.strip().lower() for value in values for pattern in value.split(",")]
    if invalid := [pattern for pattern in patterns if not is_status_pattern(pattern)]:
        raise click.BadParameter(f"{invalid[0]!r} is not a status from 100 to 599: use a form such as 500 or 404,5xx")
    return patterns


def _parse_threshold_ms(ctx: click.Context, parameter: click.Parameter, value: str | None) -> float | None:
    if value is None:
        return None
    from cloudless.core.text.quantities import parse_duration_s

    text = value.strip().lower()
    with suppress(ValueError):
        if text.endswith(("s", "m", "h")):  # A plain number could mean seconds or milliseconds.
            return parse_duration_s(text) * 1000
    raise click.BadParameter(f"{value!r} is not a duration with a unit: use a form such as 500ms or 2s")


def _parse_id(ctx: click.Context, parameter: click.Parameter, value: str | None) -> str:
    if value is None:
        return ""
    from cloudless.core.network.requests.request_filter import ID_PREFIX_MIN, is_id_prefix

    if not is_id_prefix(value.strip()):
        raise click.BadParameter(
            f"{value!r} is not a request ID of the proxy: copy the ID from the error page, or at least its first "
            f"{ID_PREFIX_MIN} characters"
        )
    return value.strip().lower()


def request_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --requests and its filters to a command."""
    for option in (
        click.option(
            "--id",
            "request_id",
            callback=_parse_id,
            metavar="ID",
            help="Show the request with this ID or ID prefix. Implies --requests.",
        ),
        click.option(
            "--slower-than",
            "slower_than_ms",
            callback=_parse_threshold_ms,
            metavar="DURATION",
            help="With --requests, show only those that took longer than 500ms or 2s, for example.",
        ),
        click.option(
            "--status",
            "statuses",
            multiple=True,
            callback=_parse_statuses,
            metavar="CODES",
            help="With --requests, show only those with a status such as 500, 5xx or 404,5xx.",
        ),
        click.option(
            "--requests",
            is_flag=True,
            help="Show the HTTP requests of all proxies instead, in local time. The default of --tail is then 100, or "
            "1000 with --since.",
        ),
    ):
        command = option(command)
    return command


@ignores_formats(("json", "yaml", "name"), "without --requests, the command only prints text.")
def _warn_about_formats() -> None:
    """The decorator prints the warning."""


def pop_request_filters(params: dict[str, Any]) -> dict[str, Any] | None:
    """Remove the options of `request_options` from `params`. Return the filters if requests are selected."""
    statuses, slower_than_ms, request_id = (params.pop(name) for name in _FILTER_NAMES)
    if not (params.pop("requests") or request_id):
        if statuses or slower_than_ms is not None:
            raise click.UsageError(f"{'--status' if statuses else '--slower-than'} filters requests; add --requests")
        _warn_about_formats()
        return None
    if name := next(filter(is_given, _OUTPUT_OPTIONS), ""):
        raise click.UsageError(f"--{name.replace('_', '-')} applies to the output of tasks; omit it to show requests")
    params["timestamps"] = False  # requests always have their local time
    return {"statuses": statuses, "slower_than_ms": slower_than_ms or 0, "id": request_id}
