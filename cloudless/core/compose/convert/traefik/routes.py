"""Make a service's routes of its routers.

Every route has HTTPS. Plain HTTP is served too where Traefik served it: by a router without TLS that nothing redirects.
A router that only redirects to HTTPS becomes no route of its own.
"""

from __future__ import annotations

import re
from typing import Any

from cloudless.core.compose.convert.amounts import is_number
from cloudless.core.compose.convert.draft import Draft
from cloudless.core.compose.convert.ledger import Line
from cloudless.core.compose.convert.ports import declare_port, list_tcp_ports
from cloudless.core.compose.convert.traefik.entry_points import EntryPoints
from cloudless.core.compose.convert.traefik.labels import (
    Options,
    group_labels,
    is_enabled,
    is_traefik,
    is_true,
    list_labels,
    read_names,
    redirects_all,
)
from cloudless.core.compose.convert.traefik.middlewares import Effects, find_effects
from cloudless.core.compose.convert.traefik.rules import Match, parse_rule
from cloudless.core.compose.convert.traefik.streams import PROTOCOLS, convert_streams
from cloudless.core.compose.convert.values import Content, Facts, Needs
from cloudless.core.compose.names import name_object
from cloudless.core.text.quantities import format_bytes

Route = dict[str, Any]

_SECURE = re.compile(r"secure|https|tls|ssl|443")
_PROTOCOLS = {"http": {}, "h2c": {"protocol": "GRPC"}, "https": {"protocol": "HTTPS"}}
_FOR_TRAEFIK = ("traefik.enable", "traefik.docker.", "traefik.swarm.", "traefik.constraint-label")
_BECOMES = "becomes part of spec.ingress"


class Routers:
    """The routers of a project. `replaced` are its Traefik services, which are not started if there are routers."""

    def __init__(self, services: Line, facts: Facts, needs: Needs) -> None:
        self._facts = facts
        self._needs = needs
        traefiks = [service for service in services if is_traefik(service)]
        others = [service for service in services if not is_traefik(service)]
        self._entry_points = EntryPoints(traefiks)
        self.has_routes = any(self._is_enabled(service) and group_labels(service, "routers") for service in others)
        self.replaced = traefiks if self.has_routes else []
        self._redirects = any(map(redirects_all, traefiks))
        self._middlewares = {name: one for s in services for name, one in group_labels(s, "middlewares").items()}

    def convert(self, draft: Draft) -> None:
        enabled = self._is_enabled(draft.service)
        for label in list_labels(draft.service):
            key = label.key.lower()
            if not enabled or key.startswith(_FOR_TRAEFIK):
                label.pass_over("only tells Traefik whether and how to find the container")
            elif key.split(".")[1] not in ("http", *PROTOCOLS):
                label.refuse("is not supported: write the labels of Traefik 2 and 3, or `x-cloudless: {ingress: …}`")
        if enabled:
            self._convert_routers(draft)
            # A Traefik that is started keeps its ports.
            convert_streams(draft, self._entry_points if self.replaced else EntryPoints(()), self._facts)

    def pass_over_unused(self, drafts: list[Draft]) -> None:
        """Judge the middlewares and services that no router names."""
        for draft in drafts:
            for kind in ("middlewares", "services"):
                for line in (line for one in group_labels(draft.service, kind).values() for line in one.values()):
                    if not line.ledger.has_verdict(line.path):
                        line.pass_over("no router uses it")

    def _is_enabled(self, service: Line) -> bool:
        return is_enabled(service, by_default=self._entry_points.serves_unlabelled)

    def _find_effects(self, router: Options) -> Effects:
        lists = (*self._entry_points.list_middlewares(router), router.get("middlewares"))
        return find_effects(lists, self._middlewares)

    def _convert_routers(self, draft: Draft) -> None:
        found: dict[Match, tuple[Route, Line]] = {}
        routers = [(one, self._find_effects(one)) for one in _list_routers(draft)]
        for options, effects in sorted(routers, key=lambda one: (not _has_tls(one[0]), one[1].redirects)):
            rule, is_plain = options["rule"], not _has_tls(options)
            self._entry_points.require_open(options)
            for match in _read_matches(rule):
                if is_plain and effects.redirects and match in found:
                    continue
                route = self._build_route(draft, match, options, effects)
                held, _ = found.setdefault(match, (route, rule))
                if {**held, "allowHttp": True} != {**route, "allowHttp": True}:
                    rule.refuse(f"is a second router for {match.host}{match.path} that does something else")
                if is_plain and not effects.redirects and not self._redirects:
                    held["allowHttp"] = True
            rule.honour(_BECOMES, "ingress")
        for route, rule in found.values():
            draft.add("ingress", route, rule)

    def _build_route(self, draft: Draft, match: Match, options: Options, effects: Effects) -> Route:
        if effects.stripped and match.path not in effects.stripped:
            options.get("middlewares", options["rule"]).refuse("strips a prefix that is not the router's PathPrefix")
        fields = {
            "host": match.host,
            "path": match.path,
            "stripPath": bool(effects.stripped),
            **self._find_target(draft, options),
            "requestHeaders": effects.request_headers,
            "responseHeaders": effects.response_headers,
            "basicAuth": self._store_logins(effects.logins) if effects.logins else "",
            "maxBodySize": format_bytes(effects.body_bytes_max) if effects.body_bytes_max else "",
        }
        return {name: value for name, value in fields.items() if value}

    def _store_logins(self, logins: Line) -> str:
        name = name_object(f"logins-{logins.key.split('.')[3]}")
        place = logins.ledger.project.place_of(logins.path)
        self._needs.secrets[name] = Content(name=name, place=place, text=logins.value)
        return name

    def _find_target(self, draft: Draft, router: Options) -> Route:
        """Return the port of a router's service, and what is spoken there."""
        services = group_labels(draft.service, "services")
        names = read_names(router.get("service")) or list(services)
        if len(names) > 1 or (names and services and names[0] not in services):
            router.get("service", router["rule"]).refuse("needs one Traefik service, defined by labels beside it")
        options = services.get(names[0], {}) if names else {}
        port, scheme = (options.get(f"loadbalancer.server.{key}") for key in ("port", "scheme"))
        for option, line in options.items():
            known = line is port or (line is scheme and line.value in _PROTOCOLS)
            if known or (option == "loadbalancer.passhostheader" and is_true(line)):
                line.honour(_BECOMES)
            else:
                line.refuse("is not supported: of a Traefik service, a route has the port and the scheme")
        number = int(port.value) if port and is_number(port.value) else self._guess_port(draft, router["rule"])
        protocol = _PROTOCOLS.get(scheme.value, {}) if scheme else {}
        return {"port": declare_port(draft, number, "tcp")["name"], **protocol}

    def _guess_port(self, draft: Draft, rule: Line) -> int:
        """Return the lowest port that the container exposes, as Traefik does."""
        of_image = self._facts.image_ports.get(draft.service.key)
        numbers = [*list_tcp_ports(draft), *(of_image or ())]
        if numbers:
            return min(numbers)
        if of_image is None and draft["build"]:
            rule.differ("goes to the port that the image exposes; until that is built, 80 stands for it")
        else:
            rule.refuse(f"needs a port: add the label traefik.http.services.{draft.name}.loadbalancer.server.port")
        return 80


def _list_routers(draft: Draft) -> list[Options]:
    routers = list(group_labels(draft.service, "routers").values())
    for options in routers:
        for option, line in options.items():
            if "rule" not in options:
                line.refuse("belongs to a router without a rule: add one with Host(`app.example.com`)")
            elif option == "priority":
                line.differ("is not used: the longest path wins")
            elif option in ("entrypoints", "service", "middlewares", "tls", "tls.certresolver"):
                line.honour(_BECOMES)
            elif option.startswith("tls.domains"):
                line.differ("is not used: each host gets a certificate of its own")
    return [options for options in routers if "rule" in options]


def _read_matches(rule: Line) -> list[Match]:
    try:
        return parse_rule(str(rule.value))
    except ValueError as error:
        rule.refuse(str(error))
        return []


def _has_tls(router: Options) -> bool:
    """Return whether a router serves only HTTPS; the name of its entry point is all that tells of that one."""
    if is_true(router.get("tls")) or any(option.startswith("tls.") for option in router):
        return True
    entries = read_names(router.get("entrypoints"))
    return bool(entries) and all(_SECURE.search(entry) and "insecure" not in entry for entry in entries)
