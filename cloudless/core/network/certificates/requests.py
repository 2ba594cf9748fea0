"""What people may ask for: to store or delete an own certificate, and to have another one renewed at once."""

from __future__ import annotations

from datetime import UTC, datetime

from cloudless.core import keys
from cloudless.core.model import CertificateChain, IssuedCertificate, OwnCertificate
from cloudless.core.network.certificates.clocks import is_premature
from cloudless.core.network.certificates.orders import MINUTE_MS, allowed_from_ms, ask_renewal
from cloudless.core.network.certificates.records import find_issued, list_own, plan_put, unchanged
from cloudless.core.network.certificates.sources import TlsHost, map_tls_hosts
from cloudless.core.network.certificates.status import find_obstacle
from cloudless.core.plan import Change
from cloudless.core.state.view import View
from cloudless.errors import Conflict, InvalidSpec, NotFound, Problem

OWN_MAX = 200
"""In a namespace."""
_LIST = "see `cloudless certificate list`"


def format_time(at_ms: int) -> str:
    return datetime.fromtimestamp(at_ms // 1000, UTC).strftime("%Y-%m-%d %H:%M UTC")


def require_current(chain: CertificateChain, now_ms: int) -> None:
    """Raise InvalidSpec for a certificate that clients would not take now."""
    if chain.not_after_ms <= now_ms:
        words = f"expired at {format_time(chain.not_after_ms)}: get a new one"
    elif is_premature(chain, now_ms):
        words = f"is not valid before {format_time(chain.not_before_ms)}: store it then"
    else:
        return
    raise InvalidSpec([Problem("certificate", words)], hint=f"the coordinator's clock says {format_time(now_ms)}")


def plan_storing(view: View, record: OwnCertificate) -> Change | None:
    """Plan to store it; None: it is there already. Raises Conflict."""
    if keys.own_certificate(record.namespace, record.name) in view.quarantined:
        raise Conflict(f"the stored certificate {record.name} cannot be read", hint="see `cloudless cluster status`")
    held = {one.name: one for one in list_own(view) if one.namespace == record.namespace}
    if record.name not in held and len(held) >= OWN_MAX:
        words = f"namespace {record.namespace} has {OWN_MAX} own certificates already, which is the limit"
        raise Conflict(words, hint=f"delete some: {_LIST}")
    if record.name in held and held[record.name].chain.pem == record.chain.pem:
        return None
    return plan_put(view, record, f"store certificate {record.namespace}/{record.name}")


def plan_deletion(view: View, namespace: str, name: str) -> Change:
    """Plan to delete an own certificate. Raises NotFound."""
    condition = unchanged(view, keys.own_certificate(namespace, name))
    if not condition.mod_revision:
        hint = f"{_LIST}; those of ACME and the internal authority go by themselves, some time after their routes"
        raise NotFound(f"namespace {namespace} has no own certificate {name}", hint=hint)
    return Change(deletes=(condition.key,), preconditions=(condition,), reason=f"delete certificate {namespace}/{name}")


def list_hosts_served(view: View, namespace: str, name: str) -> list[str]:
    """Return the hosts of routes that an own certificate is shown for."""
    hosts = map_tls_hosts(view).values()
    return [one.host for one in hosts if one.own is not None and (one.namespace, one.own.name) == (namespace, name)]


def get_tls_host(view: View, namespace: str, host: str) -> TlsHost:
    """Return a host of a namespace ("": of any). Raises NotFound."""
    wanted = map_tls_hosts(view).get(host.lower().removesuffix("."))
    if wanted is None or namespace not in ("", wanted.namespace):
        where = f" of namespace {namespace}" if namespace else ""
        raise NotFound(f"no route{where} serves {host[:253]!r} over TLS", hint=_LIST)
    return wanted


def plan_renewal(view: View, wanted: TlsHost, now_ms: int) -> Change:
    """Plan to have a host's certificate ordered at once. Raises Conflict if it cannot be."""
    if not wanted.issuer:
        words = f"{wanted.host} takes an own certificate, which the cluster cannot renew"
        raise Conflict(words, hint="store a new one with `cloudless certificate set`")
    if (obstacle := find_obstacle(view, wanted, now_ms)) is not None:
        raise Conflict(obstacle.problem, hint=obstacle.hint)
    record = find_issued(view, wanted.host) or IssuedCertificate(host=wanted.host)
    if (allowed_ms := allowed_from_ms(record, wanted.issuer)) > now_ms:
        words = f"the authority's limits allow no order for {wanted.host} before {format_time(allowed_ms + MINUTE_MS)}"
        raise Conflict(words, hint="ask again then; a certificate that is missing or due is ordered without asking")
    return plan_put(view, ask_renewal(record), f"renew the certificate of {wanted.host}")
