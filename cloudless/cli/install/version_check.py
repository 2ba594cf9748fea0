"""Refuse to install this version into a running cluster that must first be upgraded to the latest release.

The queries use the service's own identity, which cannot list nodes, so only the agent of this host is checked. With
TLS, an agent cannot read the level either, so its installed version is the only evidence. A cluster that does not
respond is accepted, because stopped data of any release can be opened.
"""

from __future__ import annotations

from cloudless import __version__
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.cli.install.readiness import QUERY_TIMEOUT_S, open_client
from cloudless.cli.install.service_paths import AGENT, Layout, unit_name
from cloudless.cli.install.systemd import Systemd
from cloudless.client.operations.cluster.status import get_status
from cloudless.client.transport.rpc_catalog import WHO_AM_I
from cloudless.client.transport.seed_resolution import find_addresses
from cloudless.client.transport.sync_client import Client
from cloudless.core.versions import (
    OLDEST_SUPPORTED_LEVEL,
    UPGRADE_ROUTE,
    describe_unsupported_level,
    has_reached,
    is_unsupported,
    level_of,
)
from cloudless.errors import CloudlessError, VersionRefused
from cloudless.rpc.v1.identity_pb2 import WhoAmIRequest
from cloudless.settings import AgentSettings, CoordinatorSettings


def require_supported_cluster(settings: CoordinatorSettings | AgentSettings, layout: Layout) -> None:
    """Raise VersionRefused if the running cluster is too old for this version."""
    try:
        blocker = _find_blocker(settings, layout)
    except CloudlessError:
        return
    if blocker:
        raise VersionRefused(
            f"cannot install cloudless {__version__}: {blocker}",
            hint=f"install the package of {OLDEST_SUPPORTED_LEVEL} on this host now, because a running service can "
            f"fail once its package is replaced. Then {UPGRADE_ROUTE}",
        )


def _find_blocker(settings: CoordinatorSettings | AgentSettings, layout: Layout) -> str:
    is_coordinator = isinstance(settings, CoordinatorSettings)
    has_old_agent = _runs_unsupported_agent(layout) or (not is_coordinator and _has_unsupported_build(layout))
    if is_coordinator or not settings.tls:
        with _connect(settings) as client:
            status = get_status(client)
        if is_unsupported(status.feature_level):
            return describe_unsupported_level(status.feature_level)
        header = status.header
    elif has_old_agent:
        with _connect(settings) as client:
            header = client.call(WHO_AM_I, WhoAmIRequest()).header
    else:
        return ""
    # Only a coordinator that is newer than 0.14 reports its level in the header. Its old agents are upgraded directly.
    if has_old_agent and not header.feature_level:
        return f"the agent on this host runs a version before {OLDEST_SUPPORTED_LEVEL}"
    return ""


def _runs_unsupported_agent(layout: Layout) -> bool:
    systemd = Systemd(layout.booted)
    if not systemd.is_available or not systemd.read_state(unit_name(AGENT)).is_running:
        return False
    # The oldest installations have no build file.
    return not layout.build_file(AGENT).exists() or _has_unsupported_build(layout)


def _has_unsupported_build(layout: Layout) -> bool:
    build_file = layout.build_file(AGENT)
    if not build_file.exists():
        return False
    return not has_reached(level_of(build_file.read_text(encoding="utf-8")), OLDEST_SUPPORTED_LEVEL)


def _connect(settings: CoordinatorSettings | AgentSettings) -> Client:
    if isinstance(settings, CoordinatorSettings):
        return open_client(settings)
    credentials = IdentityDir(settings.identity_dir).load() if settings.tls else None
    return Client(find_addresses(settings.coordinators, {}), QUERY_TIMEOUT_S, credentials)
