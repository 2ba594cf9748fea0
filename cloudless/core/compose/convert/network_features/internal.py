"""Convert `internal` networks. As in Docker, they isolate only a service that has no other network."""

from __future__ import annotations

from collections.abc import Mapping

from cloudless.core import feature_gates
from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts
from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.compose.convert.network_features.facts import UPGRADE_HINT


def is_isolated(draft: ManifestDraft) -> bool:
    declared = draft.service.report.root["networks"]
    keys = [network.key for network in draft["networks"]]
    return bool(keys) and all(declared[key]["internal"].value for key in keys)


def isolate_service(draft: ManifestDraft) -> None:
    draft.put("internalOnly", True)
    draft["ports"].mark_no_effect("as in Docker, no port is published because all networks of the service are internal")
    draft["expose"].accept("other services can reach every port that the container listens on")


def report_internal(network: ComposeSetting, drafts: Mapping[str, ManifestDraft], facts: DeploymentFacts) -> None:
    members = (draft for draft in drafts.values() if network.key in (draft["networks"].value or ()))
    isolated = ", ".join(draft.service.key for draft in members if is_isolated(draft))
    setting = network["internal"]
    if not isolated:
        setting.accept("no service loses internet access, because every member also has a network that is not internal")
    elif facts.supports(feature_gates.COMPOSE_NETWORK_FEATURES) and facts.can_publish_ports:
        setting.accept(f"these services have no internet access: {isolated}")
    else:
        cause = (
            "no node manages firewall rules (as in a dev cluster)"
            if facts.supports(feature_gates.COMPOSE_NETWORK_FEATURES)
            else UPGRADE_HINT
        )
        setting.reject(
            f"cannot block the internet access of the services {isolated}: {cause}. To deploy them without isolation "
            "and with their `ports` published, pass `--ignore internal`"
        )
