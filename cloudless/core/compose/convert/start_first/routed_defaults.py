"""Add the defaults that keep a service with an HTTP route available during a release."""

from __future__ import annotations

from collections.abc import Iterable

from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.manifest.probes import THRESHOLD_MAX
from cloudless.core.model import WorkloadMode, WorkloadSpec

_ORDER_FIELDS = frozenset({"strategy", "maxSurge", "maxUnavailable", "minAvailable", "preferStartFirst"})


def add_routed_defaults(draft: ManifestDraft, spec: WorkloadSpec, drafts: Iterable[ManifestDraft]) -> None:
    """Prefer start-first updates, and check the routed ports. `spec` is the parsed draft, including `x-cloudless`."""
    ports = sorted({route.port for route in spec.service.routes if not route.redirect})
    if not ports or spec.schedule:
        return
    explicit = {setting.key: setting.value for setting in draft["x-cloudless"]}
    stops_first = draft["deploy"]["update_config"]["order"].value == "stop-first"
    has_own_order = not draft.spec.get("rollout") or not _ORDER_FIELDS.isdisjoint(explicit.get("rollout") or ())
    if spec.mode is WorkloadMode.REPLICATED and not (stops_first or has_own_order):
        draft.put("rollout.preferStartFirst", True)
    # A sidecar may be the one that listens on the routed port, and it may wait until this service is ready.
    if "readinessProbe" not in explicit and not any(_joins_network(other, draft) for other in drafts):
        # Deployed services store this threshold, so changing it would replace their tasks.
        port_check = {"tcp": {"port": ports[0]}, "preferImage": True, "failureThreshold": THRESHOLD_MAX}
        probe = draft.spec.get("readinessProbe") or port_check
        draft.put("readinessProbe", {**probe, "requiredPorts": ports})


def _joins_network(draft: ManifestDraft, owner: ManifestDraft) -> bool:
    sidecar = draft.spec.get("sidecarOf")
    return isinstance(sidecar, dict) and sidecar.get("workload") == owner.name and bool(sidecar.get("network"))
