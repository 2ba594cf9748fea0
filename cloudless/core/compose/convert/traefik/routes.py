"""Convert a service's Traefik HTTP routers to routes.

Every route serves HTTPS. A route also serves plain HTTP if Traefik did, which is the case for a router without TLS and
without a redirect. A router that only redirects to HTTPS does not become a separate route.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts, Prerequisites, SecretOrConfig
from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.compose.convert.quantities import is_number
from cloudless.core.compose.convert.traefik.backends import convert_backend
from cloudless.core.compose.convert.traefik.entry_points import EntryPoints
from cloudless.core.compose.convert.traefik.hidden_restrictions import review_restrictions
from cloudless.core.compose.convert.traefik.labels import (
    CONVERTED_TO_INGRESS,
    Options,
    group_labels,
    is_enabled,
    is_traefik,
    is_true,
    list_labels,
    read_names,
    redirects_all,
)
from cloudless.core.compose.convert.traefik.middlewares import MiddlewareEffects, find_effects, split_list
from cloudless.core.compose.convert.traefik.own_traefik import KEEP_TRAEFIK_HINT, keeps_traefik
from cloudless.core.compose.convert.traefik.precedence import Candidate, Precedence
from cloudless.core.compose.convert.traefik.regex_redirects import map_redirects
from cloudless.core.compose.convert.traefik.rules import Match, parse_rule
from cloudless.core.compose.convert.traefik.tcp_udp_routers import PROTOCOLS, convert_tcp_udp_routers
from cloudless.core.compose.names import to_object_name
from cloudless.core.text.quantities import format_bytes
from cloudless.core.text.urls import ANY_HOST

Route = dict[str, Any]

_SECURE = re.compile(r"secure|https|tls|ssl|443")
_DISCOVERY_LABELS = ("traefik.enable", "traefik.docker.", "traefik.swarm.", "traefik.constraint-label")
_ANY_HOST_ROUTE = (
    'the router becomes a route for any host ("*"), which only one namespace can have. Its HTTPS certificate is not '
    "valid for any name, so add a `Host` matcher for each domain that needs HTTPS"
)
_GLOBAL_REDIRECT = "this router does not become a route: each route of an HTTPS router redirects HTTP requests itself"


class RouterConverter:
    """Converts the Traefik routers of a project to routes.

    `replaced` lists the Traefik services that are not started because the project's routers become routes. If
    `keeps_traefik` is true, the project runs its own Traefik, and its routers must not be converted.
    """

    def __init__(self, services: ComposeSetting, facts: DeploymentFacts, prerequisites: Prerequisites) -> None:
        self._facts = facts
        self._prerequisites = prerequisites
        traefiks = [service for service in services if is_traefik(service)]
        others = [service for service in services if not is_traefik(service)]
        self._entry_points = EntryPoints(traefiks)
        self.keeps_traefik = keeps_traefik(traefiks)
        routed = [] if self.keeps_traefik else [service for service in others if self._is_enabled(service)]
        names = [service.key for service in routed if group_labels(service, "routers")]
        self.has_routes = bool(names)
        self.replaced = traefiks if self.has_routes else []
        self.warnings = [text for traefik in self.replaced for text in review_restrictions(traefik, names, facts)]
        self._redirects = any(map(redirects_all, traefiks))
        self._middlewares = {
            name: options for service in services for name, options in group_labels(service, "middlewares").items()
        }
        self._precedence = Precedence(list(self._list_candidates(routed)))
        if self.replaced:
            self._entry_points.report_load_balancer_options()

    def convert(self, draft: ManifestDraft) -> None:
        enabled = self._is_enabled(draft.service)
        for label in list_labels(draft.service):
            key = label.key.lower()
            if not enabled or key.startswith(_DISCOVERY_LABELS):
                label.mark_no_effect("this label only controls how Traefik discovers the container")
            elif key.split(".")[1] not in ("http", *PROTOCOLS):
                label.reject(
                    "this label is not supported: use the Traefik 2 or 3 label syntax, or `x-cloudless: {ingress: …}`"
                )
        if enabled:
            self._convert_routers(draft)
            # If the Traefik service is not replaced, it keeps its published ports.
            convert_tcp_udp_routers(draft, self._entry_points if self.replaced else EntryPoints(()), self._facts)

    def mark_unused(self, drafts: list[ManifestDraft]) -> None:
        """Report unused Traefik middlewares and services as having no effect. They are unused if no router refers to
        them.
        """
        for draft in drafts:
            for kind in ("middlewares", "services"):
                for setting in (
                    setting for options in group_labels(draft.service, kind).values() for setting in options.values()
                ):
                    if not setting.report.has_result(setting.path):
                        setting.mark_no_effect("no router uses this label")

    def _is_enabled(self, service: ComposeSetting) -> bool:
        return is_enabled(service, by_default=self._entry_points.exposed_by_default)

    def _find_effects(self, router: Options) -> MiddlewareEffects:
        lists = (*self._entry_points.list_middlewares(router), router.get("middlewares"))
        return find_effects(lists, self._middlewares)

    def _list_candidates(self, services: list[ComposeSetting]) -> Iterator[Candidate]:
        for service in services:
            for router in (router for router in group_labels(service, "routers").values() if "rule" in router):
                label, effects = router.get("priority"), self._find_effects(router)
                explicit = int(label.value) if label and is_number(label.value) else 0
                for match in _list_matches(router["rule"]):
                    if not _is_global_redirect(match, router, effects):
                        yield Candidate(service.key, match, explicit or len(str(router["rule"].value)))

    def _convert_routers(self, draft: ManifestDraft) -> None:
        routes: dict[Match, tuple[Route, ComposeSetting]] = {}
        routers = [(router, self._find_effects(router)) for router in _list_routers(draft)]
        for options, effects in sorted(routers, key=lambda router: (not _has_tls(router[0]), router[1].redirects)):
            rule, is_plain = options["rule"], not _has_tls(options)
            self._entry_points.reject_access_restrictions(options)
            matches = self._list_routed(draft, options, effects)
            targets = _map_redirects(effects, matches)
            for match in dict.fromkeys((*matches, *targets)):
                if is_plain and effects.redirects and match in routes:
                    continue
                route = self._build_route(draft, match, options, effects, targets.get(match, ""))
                existing, _ = routes.setdefault(match, (route, rule))
                if is_plain and "redirect" in existing and "redirect" not in route:
                    continue  # HTTP requests are redirected to HTTPS first
                if {**existing, "allowHttp": True} != {**route, "allowHttp": True}:
                    rule.reject(
                        f"another router with different settings already uses the URL `{route['host']}{match.path}`"
                    )
                if is_plain and not effects.redirects and not self._redirects:
                    existing["allowHttp"] = True
            rule.accept(CONVERTED_TO_INGRESS, "ingress")
        for route, rule in routes.values():
            draft.add("ingress", route, rule)

    def _list_routed(self, draft: ManifestDraft, router: Options, effects: MiddlewareEffects) -> list[Match]:
        """Return the hosts and paths for which a router needs a route, and report the differences from Traefik."""
        rule, routed = router["rule"], []
        for match in _list_matches(rule):
            if _is_global_redirect(match, router, effects):
                rule.mark_different(_GLOBAL_REDIRECT, "ingress")
                continue
            try:
                routed += self._precedence.list_routes(draft.service.key, match)
            except ValueError as error:
                rule.reject(str(error))
            is_private = effects.allow_from is not None or effects.auth_url is not None
            is_segment = re.search(rf"{re.escape(match.path)}/[`\"]", str(rule.value))
            if is_private and not is_segment and self._precedence.has_shorter_path(draft.service.key, match):
                rule.reject(
                    f"a route matches whole path segments, so paths such as {match.path}.php would lose their "
                    f"protection; write the prefix as {match.path}/, and add any such path in the same way"
                )
            if match.excluded_headers:
                headers = ", ".join(match.excluded_headers)
                rule.mark_different(f"routes cannot match headers, so requests with {headers} also match", "ingress")
            if not match.host:
                rule.mark_different(_ANY_HOST_ROUTE, "ingress")
        return routed

    def _build_route(
        self, draft: ManifestDraft, match: Match, options: Options, effects: MiddlewareEffects, redirect: str
    ) -> Route:
        forwarding = {
            "stripPath": bool(effects.stripped),
            **convert_backend(draft, options, self._facts),
            "requestHeaders": effects.request_headers,
            "compress": effects.compress is not None,
        }
        if effects.stripped and match.path not in effects.stripped and not redirect:
            options.get("middlewares", options["rule"]).reject(
                "the `stripprefix` middleware can only strip the path in the router's `PathPrefix` rule"
            )
        fields = {
            "host": match.host or ANY_HOST,
            "path": match.path,
            **({"redirect": redirect} if redirect else forwarding),
            "responseHeaders": effects.response_headers,
            "basicAuth": self._store_logins(effects.logins) if effects.logins else "",
            "maxBodySize": format_bytes(effects.body_bytes_max) if effects.body_bytes_max and not redirect else "",
        }
        return {name: value for name, value in fields.items() if value} | _convert_restrictions(effects)

    def _store_logins(self, logins: ComposeSetting) -> str:
        name = to_object_name(f"logins-{logins.key.split('.')[3]}")
        place = logins.report.project.find_location(logins.path)
        self._prerequisites.secrets[name] = SecretOrConfig(name=name, place=place, text=logins.value)
        return name


def _convert_restrictions(effects: MiddlewareEffects) -> Route:
    """Keep empty values, so that the manifest is rejected."""
    fields: Route = {}
    if effects.allow_from is not None:
        fields["allowFrom"] = split_list(effects.allow_from)
    if effects.auth_url is not None:
        fields["forwardAuth"] = {"url": str(effects.auth_url.value), "copyHeaders": effects.auth_headers}
    return fields


def _list_routers(draft: ManifestDraft) -> list[Options]:
    routers = list(group_labels(draft.service, "routers").values())
    for options in routers:
        for option, setting in options.items():
            if "rule" not in options:
                setting.reject(
                    "this label belongs to a router without a rule; add a rule such as Host(`app.example.com`)"
                )
            elif option == "priority":
                setting.mark_different("among the routes of one host, the longest matching path takes precedence")
            elif option in ("entrypoints", "service", "middlewares", "tls", "tls.certresolver"):
                setting.accept(CONVERTED_TO_INGRESS)
            elif option.startswith("tls.domains"):
                setting.mark_different("this setting is not used: each host gets its own certificate")
    return [options for options in routers if "rule" in options]


def _list_matches(rule: ComposeSetting) -> list[Match]:
    try:
        return parse_rule(str(rule.value))
    except ValueError as error:
        rule.reject(f"{error}; {KEEP_TRAEFIK_HINT}")
        return []


def _map_redirects(effects: MiddlewareEffects, matches: list[Match]) -> dict[Match, str]:
    """Return the target for each host and path that a router's `redirectregex` middlewares redirect."""
    targets: dict[Match, str] = {}
    for redirect, label in reversed(effects.regex_redirects):  # the first middleware takes precedence
        try:
            converted = {
                Match(match.host, path): target
                for match in matches
                for path, target in map_redirects(redirect, match).items()
            }
        except ValueError as error:
            label.reject(str(error))
            continue
        summary = ", ".join(f"{match.host}{match.path} to {target}" for match, target in converted.items())
        if converted:
            label.mark_different(f"the expression is replaced by permanent redirects (status 308): {summary}")
        elif matches:
            label.reject("the expression does not redirect any HTTPS URL of the router; correct or remove the label")
        targets |= converted
    return targets


def _is_global_redirect(match: Match, router: Options, effects: MiddlewareEffects) -> bool:
    """Return whether a router only redirects all hosts to HTTPS. Traefik never forwards its requests to the service."""
    return not match.host and effects.redirects and not _has_tls(router)


def _has_tls(router: Options) -> bool:
    """Return whether a router only serves HTTPS.

    If the router has no TLS options, the result is inferred from the names of its entry points.
    """
    if is_true(router.get("tls")) or any(option.startswith("tls.") for option in router):
        return True
    entries = read_names(router.get("entrypoints"))
    return bool(entries) and all(_SECURE.search(entry) and "insecure" not in entry for entry in entries)
