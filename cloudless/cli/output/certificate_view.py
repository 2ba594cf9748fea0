"""How the certificates of routes look in tables and as plain values."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.cli.options.durations import format_age
from cloudless.cli.output.formats import Column, Listing
from cloudless.cli.output.plain import to_plain
from cloudless.cli.output.views import now_ms, qualified
from cloudless.rpc.v1.certificate_pb2 import CertificateInfo, SetCertificateResponse

HOSTS_SHOWN_MAX = 3


def describe_set(answer: SetCertificateResponse, named: Sequence[str], namespace: str) -> str:
    """Return what came of storing a certificate that names these hosts."""
    done = "stored" if answer.changed else "unchanged"
    if answer.hosts:
        return f"{done}, used for {_some(answer.hosts)}"
    return f"{done}; it is for {_some(named)}, and no route of namespace {namespace} uses it"


def _some(hosts: Sequence[str]) -> str:
    more = len(hosts) - HOSTS_SHOWN_MAX
    return ", ".join(hosts[:HOSTS_SHOWN_MAX]) + (f" and {more} more" if more > 0 else "")


def _when(at_ms: int) -> str:
    if not at_ms:
        return "-"
    return f"in {format_age(now_ms(), at_ms)}" if at_ms > now_ms() else f"{format_age(at_ms, now_ms())} ago"


def _note(one: CertificateInfo) -> str:
    if one.problem:
        return "; ".join(filter(None, (one.problem, one.hint)))
    return f"for {_some(one.hosts)}" if one.source == "OWN" else "-"


CERTIFICATES: Listing[CertificateInfo] = Listing(
    kind="certificate",
    name=lambda one: qualified(one.namespace or "default", one.name),
    plain=to_plain,
    columns=[
        Column("NAME", lambda one: one.name),
        Column("NAMESPACE", lambda one: one.namespace or "-"),
        Column("SOURCE", lambda one: one.source.lower()),
        Column("STATE", lambda one: one.state),
        Column("EXPIRES", lambda one: _when(one.not_after_ms)),
        Column("NEXT ORDER", lambda one: _when(one.next_try_ms)),
        Column("ISSUER", lambda one: one.issuer_name or "-", wide=True),
        Column("REVISION", lambda one: str(one.revision or "-"), wide=True),
        Column("NOTE", _note),
    ],
)
