"""Convert the top-level `x-cloudless`, whose settings make the releases of a project safer."""

from __future__ import annotations

from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts


def convert_safe_releases(root: ComposeSetting, facts: DeploymentFacts) -> bool:
    """Return whether routed services are updated start-first and the cluster rolls back a failed release.

    This is the default of every deployment. A conversion without a cluster adds these settings only on request.
    """
    root["x-cloudless"]["confirmRisks"].accept("decides whether a risky change stops a deployment without a terminal")
    root["x-cloudless"]["cluster"].accept("refuses the project in other clusters")
    setting = root["x-cloudless"]["safeReleases"]
    setting.accept("selects start-first updates and the automatic rollback of failed releases")
    return bool(setting.value) if setting else facts.nodes is not None
