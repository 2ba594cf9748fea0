"""Parse and validate the values of coordinator and agent settings.

Each parser returns the parsed value, or raises ValueError with a description of the expected format.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from ipaddress import IPv4Network

from cloudless.core.cluster.seeds.addresses import join_address, split_address
from cloudless.core.cluster.seeds.seeds import parse_seeds
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.text.quantities import parse_duration_s

ENROL_PORT = 8070
# The domain is kept short, so that workload names under it stay below the DNS limit of 255 bytes.
_DOMAIN = re.compile(r"(?=.{1,63}\Z)[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*")

# Origins are lowercase, as browsers send them. `*` is not allowed, because a web page makes requests with the visitor's
# client certificate.
_ORIGIN = re.compile(r"(https?)://([a-z0-9._-]+|\[[0-9a-f:.]+\])(:[0-9]{1,5})?")
_ORIGINS_MAX = 32


def read_text(raw: str) -> str:
    return raw


def read_location(raw: str) -> str:
    """Validate the name of a region, zone or node type.

    Trailing comments are rejected, because systemd and Docker treat them as part of the value.
    """
    if re.search(r"\s#|[\x00-\x1f\x7f]", raw):
        raise ValueError("must be a plain name without a trailing comment")
    return raw


def read_boolean(raw: str) -> bool:
    values = {"true": True, "1": True, "yes": True, "on": True, "false": False, "0": False, "no": False, "off": False}
    if raw.lower() not in values:
        raise ValueError("must be true or false")
    return values[raw.lower()]


def read_name(raw: str) -> str:
    if not NAME_PATTERN.fullmatch(raw):
        raise ValueError(
            "must be 1 to 63 characters from a-z, 0-9, '-' and '.', starting and ending with a letter or digit"
        )
    return raw


def read_dns_domain(raw: str) -> str:
    domain = raw.rstrip(".").lower()
    if not _DOMAIN.fullmatch(domain):
        raise ValueError("must be a domain of at most 63 characters, such as cloudless or cluster.example.org")
    return domain


def parse_address(raw: str) -> str:
    """Normalize an address to `host:port`, with an IPv6 host in brackets.

    An empty host means all addresses of this machine.
    """
    host, port = split_address(raw)
    return join_address(host or "0.0.0.0", port)


def read_seeds(raw: str) -> tuple[str, ...]:
    return tuple(str(seed) for seed in parse_seeds(raw))


def read_enrol_addresses(raw: str) -> tuple[str, ...]:
    return tuple(str(seed) for seed in parse_seeds(raw, ENROL_PORT))


def read_origins(raw: str) -> tuple[str, ...]:
    """Parse a comma-separated list of allowed browser origins (CORS).

    An origin consists of a scheme, a host and a port. The scheme's default port must be omitted.
    """
    origins = [entry.strip() for entry in raw.split(",")] if raw else []
    for entry in origins:
        match = _ORIGIN.fullmatch(entry)
        if not match or len(origins) > _ORIGINS_MAX:
            raise ValueError("must be a comma-separated list of explicit origins, such as https://console.example.org")
        if (match[1], match[3]) in (("http", ":80"), ("https", ":443")):
            raise ValueError(
                f"must not include the default {match[1]} port, because browsers omit it from the Origin header"
            )
    return tuple(dict.fromkeys(origins))


def integer_reader(low: int, high: int) -> Callable[[str], int]:
    def read(raw: str) -> int:
        if not re.fullmatch(r"-?\d{1,12}", raw) or not low <= int(raw) <= high:
            raise ValueError(f"must be a whole number from {low} to {high}")
        return int(raw)

    return read


def seconds_reader(low: float, high: float) -> Callable[[str], float]:
    def read(raw: str) -> float:
        requirement = f"must be a duration between {low} and {high} seconds"
        try:
            seconds = parse_duration_s(raw)
        except ValueError as error:
            raise ValueError(requirement) from error
        if not low <= seconds <= high:
            raise ValueError(requirement)
        return seconds

    return read


def read_retention(raw: str) -> float | None:
    """Parse a retention period in seconds. Return None for `forever`."""
    if raw.lower() == "forever":
        return None
    try:
        return seconds_reader(10, 365 * 86_400)(raw)
    except ValueError as error:
        raise ValueError("must be `forever` or a duration from 10s to 365d, such as 24h") from error


def read_ratio(raw: str) -> float:
    if not re.fullmatch(r"0|1|[01]?\.\d{1,9}", raw) or not 0 <= float(raw) <= 1:
        raise ValueError("must be a ratio from 0 to 1, such as 0.1")
    return float(raw)


def read_otlp_endpoint(raw: str) -> str:
    """Return the URL for exporting traces, which is the collector's URL followed by `/v1/traces`."""
    if raw and not re.fullmatch(r"https?://[^\s/?#@]+(/[^\s?#]*)?", raw):
        raise ValueError("must be the URL of an OTLP/HTTP collector, such as http://collector:4318")
    base = raw.rstrip("/").removesuffix("/v1/traces")
    return f"{base}/v1/traces" if base else ""


def read_cores(raw: str) -> int:
    if not re.fullmatch(r"\d{1,5}(\.\d{1,3})?", raw):
        raise ValueError("must be a number of cores, such as 2 or 0.5")
    return round(float(raw) * 1000)


def choice_reader(*choices: str) -> Callable[[str], str]:
    def read(raw: str) -> str:
        match = {name.lower(): name for name in choices}.get(raw.lower())
        if match is None:
            raise ValueError(f"must be one of {', '.join(choices)}")
        return match

    return read


def read_docker_host(raw: str) -> str:
    if not re.fullmatch(r"unix:///[^\s\0]+", raw):
        raise ValueError("must be the Docker socket on this machine, such as unix:///var/run/docker.sock")
    return raw


def read_container_range(raw: str) -> str:
    with suppress(ValueError):
        network = IPv4Network(raw)
        if 12 <= network.prefixlen <= 22 and not (network.is_global or network.is_loopback):
            return str(network)
    raise ValueError("must be a private IPv4 range from /12 to /22, such as 10.219.0.0/16")


def read_cgroup_parent(raw: str) -> str:
    path = raw.strip("/")
    if not re.fullmatch(r"[\w.@:-]+(/[\w.@:-]+)*", path) or {".", ".."} & set(path.split("/")):
        raise ValueError('must be "none" or a cgroup path, such as cloudless or system.slice/cloudless')
    return path
