"""Print what a project survives, and how to recover it.

The brief summary omits only the details that are no reason for a "no", "partly" or "unknown".
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

from cloudless.cli.interaction.recovery_key import warn_about_key_location
from cloudless.cli.options.client_options import Options
from cloudless.cli.output.formats import show_result
from cloudless.cli.output.serialization import to_plain
from cloudless.cli.output.wrapping import wrap_line
from cloudless.client.operations.protection.planning import ProjectPlan
from cloudless.core.protection.outcomes import YES
from cloudless.rpc.v1.project_protection_pb2 import CheckProtectionResponse, FailureOutcome

_DETAIL_INDENT = " " * 13


def show_summary(options: Options, namespace: str, summary: CheckProtectionResponse, *, is_brief: bool) -> None:
    lines = _format_brief_summary(summary) if is_brief else _format_full_summary(summary)
    document = {"project": namespace, **to_plain(summary)}
    for failure in document["failures"]:
        del failure["reasonCount"]  # It only selects the lines of the brief summary.
    show_result(options, [f"What project {namespace} survives:", *lines], document)


def _format_full_summary(summary: CheckProtectionResponse) -> Iterator[str]:
    for failure in summary.failures:
        yield from _format_failure(failure.survives, failure.title, failure.details)
    yield ""
    yield from _format_risks(summary)


def _format_brief_summary(summary: CheckProtectionResponse) -> Iterator[str]:
    groups: dict[tuple[str, str, tuple[str, ...]], list[FailureOutcome]] = {}
    for failure in summary.failures:
        groups.setdefault((failure.kind, failure.survives, _list_reasons(failure)), []).append(failure)
    for (_, survives, reasons), failures in groups.items():
        yield from _format_failure(survives, _join_titles(failures), reasons)
    yield from _format_risks(summary)


def _format_failure(survives: str, title: str, details: Iterable[str]) -> Iterator[str]:
    yield from wrap_line(f"  {survives:<9}", title)
    for detail in details:
        yield from wrap_line(_DETAIL_INDENT, detail)


def _format_risks(summary: CheckProtectionResponse) -> Iterator[str]:
    yield "Remaining risks:"
    for risk in summary.unprotected:
        yield from wrap_line("  - ", risk)


def _list_reasons(failure: FailureOutcome) -> tuple[str, ...]:
    if failure.survives == YES:
        return ()
    return tuple(failure.details[: failure.reason_count])


def _join_titles(failures: list[FailureOutcome]) -> str:
    if len(failures) == 1:
        return failures[0].title
    hosts = sorted(host for failure in failures for host in failure.hosts)
    return f"Loss of {' or '.join(hosts)}"


def describe_next_step(plan: ProjectPlan, key: str, key_file: Path | None, *, is_brief: bool) -> list[str]:
    check = f"run `cloudless protect {plan.namespace} --check`"
    if plan.proposal.recovery_key_saved:
        return [f"Next: {check} after you change the project or the cluster."]
    store = "Next: store the key, this command and the credentials in a password manager."
    advice = [store, f"For all details, {check}."] if is_brief else [f"{store} To check again, {check}."]
    return [
        f"The recovery key {_locate_key(key, key_file)}. A recovery is impossible without it.",
        *(warn_about_key_location(key_file) if key_file else ()),
        *advice,
    ]


def _locate_key(key: str, key_file: Path | None) -> str:
    """In a small terminal, the first output of the key has scrolled away."""
    if key_file:
        return f"is in {key_file}"
    if key and sys.stdout.isatty() and sys.stderr.isatty():
        return f"is {key} (as above)"
    return 'is printed above, in the line that starts with "Recovery key:"'
