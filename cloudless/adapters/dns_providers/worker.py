"""The subprocess that serves one request of `process`, from standard input to standard output."""

from __future__ import annotations

import json
import re
import signal
import sys
from typing import Any

from cloudless.adapters.dns_providers.provider import Login, Provider, ZoneFullError
from cloudless.core.network.public_dns.record_sets import ZONE_FULL, RecordSet, Replacement

LIFETIME_S = 70
"""Ends the worker of a coordinator that was killed."""
FAILURES_MAX = 3
"""Further requests would probably fail too, and would prolong a rate limit."""
ERROR_LENGTH_MAX = 300


def main() -> None:
    signal.alarm(LIFETIME_S)
    request = json.load(sys.stdin)
    login = Login(**request["login"])
    try:
        provider = _connect(request["provider"], login)
        errors = _write_all(provider, request["transactions"], login)
        json.dump({"records": list(provider.read()), "errors": errors}, sys.stdout)
    except Exception as error:
        json.dump({"error": _describe(error, login)}, sys.stdout)


def _connect(name: str, login: Login) -> Provider:
    if name == "cloudflare":
        from cloudless.adapters.dns_providers.cloudflare import Cloudflare

        return Cloudflare(login)
    if name == "route53":
        from cloudless.adapters.dns_providers.route53 import Route53

        return Route53(login)
    from cloudless.adapters.dns_providers.rfc2136 import Rfc2136

    return Rfc2136(login)


def _write_all(provider: Provider, transactions: dict[str, Any], login: Login) -> dict[str, str]:
    errors: dict[str, str] = {}
    for name, steps in transactions.items():
        if len(errors) >= FAILURES_MAX:
            errors[name] = next(iter(errors.values()))
            continue
        try:
            provider.write([Replacement(RecordSet(*old), RecordSet(*new)) for old, new in steps])
        except ZoneFullError:
            errors[name] = ZONE_FULL
        except Exception as error:
            errors[name] = _describe(error, login)
    return errors


def _describe(error: Exception, login: Login) -> str:
    """Omit the secret, and memory addresses, which would make the same error look new."""
    text = str(getattr(error, "value", None) or error) or type(error).__name__
    return " ".join(re.sub(r" at 0x\w+", "", text.replace(login.secret, "…")).split())[:ERROR_LENGTH_MAX]
