"""Convert the Traefik service of a router to the route fields that select a port and a task."""

from __future__ import annotations

from typing import Any

from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts
from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.compose.convert.ports import declare_port, list_tcp_ports
from cloudless.core.compose.convert.quantities import is_number
from cloudless.core.compose.convert.traefik.labels import (
    CONVERTED_TO_INGRESS,
    Options,
    group_labels,
    is_true,
    read_names,
)

_PROTOCOLS = {"http": {}, "h2c": {"protocol": "GRPC"}, "https": {"protocol": "HTTPS"}}
_STICKY = "loadbalancer.sticky"
_COOKIE_ATTRIBUTES = ("domain", "httponly", "maxage", "path", "samesite", "secure")
_FIXED_ATTRIBUTES = (
    "the cookie's attributes are fixed: it is a session cookie for the path /, and it has `Secure` and "
    "`SameSite=None` over HTTPS"
)


def convert_backend(draft: ManifestDraft, router: Options, facts: DeploymentFacts) -> dict[str, Any]:
    """Return the backend port, the protocol and the sticky session fields for a router."""
    services = group_labels(draft.service, "services")
    names = read_names(router.get("service")) or list(services)
    if len(names) > 1 or (names and services and names[0] not in services):
        router.get("service", router["rule"]).reject(
            "the router must use exactly one Traefik service, defined by labels on the same Compose service"
        )
    options = services.get(names[0], {}) if names else {}
    for option, setting in options.items():
        _report_option(option, setting)
    port, scheme = (options.get(f"loadbalancer.server.{key}") for key in ("port", "scheme"))
    number = int(port.value) if port and is_number(port.value) else _guess_port(draft, router["rule"], facts)
    protocol = _PROTOCOLS.get(scheme.value, {}) if scheme else {}
    return {"port": declare_port(draft, number, "tcp")["name"], **protocol, **_convert_sticky(options)}


def _report_option(option: str, setting: ComposeSetting) -> None:
    match option.split("."):
        case ["loadbalancer", "server", "port"] | ["loadbalancer", "sticky"] | ["loadbalancer", "sticky", "cookie"]:
            setting.accept(CONVERTED_TO_INGRESS)
        case ["loadbalancer", "server", "scheme"] if setting.value in _PROTOCOLS:
            setting.accept(CONVERTED_TO_INGRESS)
        case ["loadbalancer", "passhostheader"] if is_true(setting):
            setting.accept(CONVERTED_TO_INGRESS)
        case ["loadbalancer", "sticky", "cookie", "name"]:
            setting.accept(CONVERTED_TO_INGRESS)
        case ["loadbalancer", "sticky", "cookie", attribute] if attribute in _COOKIE_ATTRIBUTES:
            setting.mark_different(_FIXED_ATTRIBUTES)
        case ["loadbalancer", "healthcheck", *_]:
            setting.mark_different(
                "the proxy does not check containers itself; use the service's `healthcheck` instead"
            )
        case _:
            setting.reject(
                "this option is not supported: only the port, the scheme and the sticky cookie of a Traefik service "
                "can be converted"
            )


def _convert_sticky(options: Options) -> dict[str, Any]:
    """Return the route fields for sticky sessions. As in Traefik, any cookie option enables them."""
    labels = {option: setting for option, setting in options.items() if option.startswith(_STICKY)}
    switches = (labels[option] for option in (_STICKY, f"{_STICKY}.cookie") if option in labels)
    if not labels or not all(map(is_true, switches)):
        return {}
    name = labels.get(f"{_STICKY}.cookie.name")
    return {"sticky": True, "stickyCookie": str(name.value) if name else ""}


def _guess_port(draft: ManifestDraft, rule: ComposeSetting, facts: DeploymentFacts) -> int:
    """Guess the backend port by choosing the container's lowest exposed port, as Traefik does."""
    image_ports = facts.image_ports.get(draft.service.key)
    numbers = [*list_tcp_ports(draft), *(image_ports or ())]
    if numbers:
        return min(numbers)
    if image_ports is None and draft["build"]:
        rule.mark_different("the route uses port 80 until the image is built, and then uses the image's exposed port")
    else:
        rule.reject(
            f"the router needs a port: add the label traefik.http.services.{draft.name}.loadbalancer.server.port"
        )
    return 80
