"""Give `dns`, `dns_search` and `domainname` the meaning that they have in Docker Compose."""

from __future__ import annotations

from cloudless.core import feature_gates
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts
from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.compose.convert.network_names import UPGRADE_HINT

UPSTREAMS_MAX = 2
"""Docker's resolver uses three DNS servers, and the node's name server is the first."""


def convert_resolver(draft: ManifestDraft, facts: DeploymentFacts) -> None:
    # The new fields would keep a task off the node of an older agent, even if the task's volume is on that node.
    is_supported = facts.supports(feature_gates.COMPOSE_NETWORK_FEATURES) and not facts.has_older_agents
    if is_supported:
        draft.copy("domainname", draft["domainname"])
    else:
        draft["domainname"].mark_different(f"this setting is not applied; to apply it, {UPGRADE_HINT}")
    if draft["network_mode"]:
        return  # Docker resolves no service names in any network mode
    dns = draft.spec.get("dns", {})
    if not is_supported:
        _report_hidden_names(draft)
    elif dns.get("servers") or dns.get("search"):
        draft.put("dns.clusterFirst", True)
        if unused := dns.get("servers", ())[UPSTREAMS_MAX : UPSTREAMS_MAX + 1]:
            draft["dns"].mark_different(f"only the first two DNS servers are used, so {unused[0]} is never queried")


def _report_hidden_names(draft: ManifestDraft) -> None:
    if draft["dns"].value:
        draft["dns"].mark_different(
            f"the container uses only these DNS servers and cannot resolve service names; to fix this, {UPGRADE_HINT}"
        )
    for domain in draft["dns_search"]:
        domain.mark_different(f"names in this domain take precedence over service names; to fix this, {UPGRADE_HINT}")
