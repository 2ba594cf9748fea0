"""Detect a Traefik service that may restrict access in ways that its labels and options do not show."""

from __future__ import annotations

import re
from collections.abc import Iterator
from posixpath import normpath

from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts
from cloudless.core.compose.convert.traefik.entry_points import read_settings
from cloudless.core.compose.convert.traefik.own_traefik import KEEP_KEY

_DEFAULT_LOCATION = re.compile(r"(.*/)?(traefik\.(ya?ml|toml)|\.config)|/etc(/traefik)?")
_FILE_OPTIONS = ("configfile", "providers.file.filename", "providers.file.directory")
_UNREAD = "cloudless does not read Traefik's configuration files, so their access restrictions do not apply"
_UNPUBLISHED = "Traefik publishes no port, so a tunnel or another proxy may have restricted access to it"


def review_restrictions(traefik: ComposeSetting, routed: list[str], facts: DeploymentFacts) -> Iterator[str]:
    """Reject the first deployment of the `routed` services until the user has chosen whether to keep Traefik.

    Yields a warning instead if the routes are already public, or if there is no cluster to deploy to.
    """
    if traefik[KEEP_KEY] or (risk := next(_list_risks(traefik), None)) is None:
        return
    setting, reason = risk
    message = (
        f"{reason}, and the routes of {', '.join(routed)} are public in cloudless. Add `{KEEP_KEY}: false` to service "
        f"{traefik.key} to accept public routes, or `{KEEP_KEY}: true` to run your own Traefik"
    )
    if facts.nodes is not None and facts.deployed.keys().isdisjoint(routed):
        setting.reject(message)
    else:
        yield message


def _list_risks(traefik: ComposeSetting) -> Iterator[tuple[ComposeSetting, str]]:
    for mount in (*traefik["volumes"], *traefik["configs"], *traefik["secrets"]):
        if _DEFAULT_LOCATION.fullmatch(normpath(str(mount.value.get("target") or mount.value.get("source")))):
            yield mount, _UNREAD
    yield from ((setting, _UNREAD) for key, setting in read_settings(traefik) if key in _FILE_OPTIONS)
    yield from ((traefik[key], _UNREAD) for key in ("build", "volumes_from") if traefik[key].value)
    if not traefik["ports"].value and traefik["network_mode"].value != "host":
        yield traefik, _UNPUBLISHED
