"""Look up DNS zones and their status, and validate their settings."""

from __future__ import annotations

import base64
import hashlib
import re
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import DnsName, DnsZone, DnsZoneSettings, DnsZoneStatus
from cloudless.core.model.network.dns_zone import PENDING
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.network.public_dns.record_sets import CHALLENGE_PREFIX, is_within
from cloudless.core.plan import Change, PutRecord
from cloudless.core.state.cluster_view import View, find_record, list_records, record_unchanged
from cloudless.core.state.preview_catalog import get_project
from cloudless.core.text.urls import parse_host
from cloudless.errors import FieldViolation, InvalidSpec

PROVIDERS = {"rfc2136": (30, 30), "cloudflare": (60, 30), "route53": (30, 60)}
"""The default TTL and propagation time of each provider."""
ZONES_MAX = 32
NAMESPACES_MAX = 256
_SERVER = re.compile(r"([A-Za-z0-9.-]{1,253}|\[[0-9a-fA-F:]{2,45}\])(:[0-9]{1,5})?")
_KEY_NAME = re.compile(r"[A-Za-z0-9_.:-]{1,253}")
_SECRET = re.compile(r"[!-~]{1,4096}")


def find_zone(view: View, host: str, namespace: str) -> DnsZone | None:
    """Return the innermost zone of a host name, if the namespace may use that zone."""
    zones = (zone for zone in list_records(view, DnsZone) if is_within(host, zone.name))
    zone = max(zones, key=lambda zone: len(zone.name), default=None)
    return zone if zone is not None and get_project(view, namespace) in zone.settings.namespaces else None


def get_status(view: View, zone: str) -> DnsZoneStatus:
    return find_record(view, DnsZoneStatus, zone) or DnsZoneStatus(name=zone)


def get_name(view: View, zone: str, name: str) -> DnsName:
    return next(
        (found for found in get_status(view, zone).names if found.name == name), DnsName(name=name, state=PENDING)
    )


def is_paused(view: View, zone: DnsZone) -> bool:
    return zone.paused or view.cluster is None or view.cluster.automation_paused


def claim(zone: DnsZone, now_ms: int) -> DnsZone:
    return replace(zone, claimed_at_ms=max(now_ms, zone.claimed_at_ms + 1))


def plan_resume(view: View, now_ms: int) -> Change:
    """Let a restored cluster take over its paused zones."""
    zones = {keys.dns_zone(zone.name): zone for zone in list_records(view, DnsZone) if is_paused(view, zone)}
    return Change(
        puts=tuple(PutRecord(key, replace(claim(zone, now_ms), paused=False)) for key, zone in zones.items()),
        preconditions=tuple(record_unchanged(view, key) for key in zones),
        reason="DNS updates were resumed",
    )


def describe_failure(view: View, zone: DnsZone) -> str:
    """Return why the records of a zone are not being updated, or ""."""
    if is_paused(view, zone):
        return "a restored cluster writes no record before `cloudless cluster resume`"
    return get_status(view, zone.name).error


def is_managed(view: View, host: str, namespace: str) -> bool:
    """Return whether the cluster withdraws a failed node from the records of a host name."""
    zone = find_zone(view, host, namespace)
    return zone is not None and not describe_failure(view, zone) and bool(get_name(view, zone.name, host).values)


def build_challenge(host: str, key_authorization: str) -> tuple[str, str]:
    """Return the name and value of the TXT record for a DNS-01 challenge (RFC 8555, section 8.4)."""
    digest = base64.urlsafe_b64encode(hashlib.sha256(key_authorization.encode()).digest()).decode().rstrip("=")
    return CHALLENGE_PREFIX + host.removeprefix("*."), f'"{digest}"'


def parse_name(field: str, text: str) -> str:
    try:
        return parse_host(text)
    except ValueError as error:
        raise InvalidSpec([FieldViolation(field, str(error))]) from error


def complete_settings(name: str, settings: DnsZoneSettings, secret: str) -> DnsZoneSettings:
    """Return the settings with the provider's defaults. Raises InvalidSpec."""
    if (provider := settings.provider) not in PROVIDERS:
        raise InvalidSpec([FieldViolation("provider", f"must be one of {', '.join(PROVIDERS)}")])
    ttl_s, propagation_s = PROVIDERS[provider]
    settings = replace(settings, ttl_s=settings.ttl_s or ttl_s, propagation_s=settings.propagation_s or propagation_s)
    ttl_min_s, namespaces = ttl_s if provider == "cloudflare" else 1, settings.namespaces
    checks = (
        ("*" not in name, "name", "must be a zone without a wildcard, such as example.com"),
        (
            provider != "rfc2136" or _SERVER.fullmatch(settings.server),
            "server",
            "must be the primary DNS server, as HOST or HOST:PORT",
        ),
        (provider == "rfc2136" or not settings.server, "server", "applies only to the provider rfc2136"),
        (
            provider == "cloudflare" or _KEY_NAME.fullmatch(settings.key_name),
            "key_name",
            "must be the name of the TSIG key, or the AWS access key ID",
        ),
        (provider != "cloudflare" or not settings.key_name, "key_name", "does not apply to a Cloudflare token"),
        (_SECRET.fullmatch(secret), "secret", "must be only the token or the secret of the key, without spaces"),
        (
            0 < len(namespaces) <= NAMESPACES_MAX and all(map(NAME_PATTERN.fullmatch, namespaces)),
            "namespaces",
            "must list the projects or namespaces that may use the zone",
        ),
        (ttl_min_s <= settings.ttl_s <= 3600, "ttl_s", f"must be between {ttl_min_s} and 3600 seconds"),
        (0 < settings.propagation_s <= 1800, "propagation_s", "must be between 1 and 1800 seconds"),
    )
    if problems := [FieldViolation(field, message) for is_valid, field, message in checks if not is_valid]:
        raise InvalidSpec(problems)
    return settings
