"""Find the keys that select Swarm's defaults, and describe their effect on the project's services."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.compose.project import KeyPath, Project, format_path
from cloudless.core.compose.resolve.diagnostics import format_repetitions

_SWARM_ONLY_KEYS = ("rollback_config", "endpoint_mode", "labels")


def list_stack_keys(project: Project) -> Iterator[KeyPath]:
    """Yield the keys that make the project a Swarm stack."""
    for name, service in project.document.get("services", {}).items():
        deploy = service.get("deploy") or {}
        if deploy.get("mode", "replicated") != "replicated":
            yield ("services", name, "deploy", "mode")
        yield from (("services", name, "deploy", key) for key in _SWARM_ONLY_KEYS if deploy.get(key))
    for name, network in project.document.get("networks", {}).items():
        if (network or {}).get("driver") == "overlay":
            yield ("networks", name, "driver")


def selects_swarm_restarts(draft: ManifestDraft) -> bool:
    """Return whether a service restarts by default even outside a stack."""
    deploy = draft["deploy"]
    return bool(deploy["restart_policy"] or deploy["update_config"] or deploy["placement"].value)


def describe_swarm_defaults(project: Project, drafts: Mapping[str, ManifestDraft]) -> Iterator[str]:
    """Yield a warning if the finished `drafts` behave differently because the project is a stack."""
    keys = list(list_stack_keys(project))
    if keys and (effects := ". ".join(_list_effects(drafts))):
        source = f"{project.find_location(keys[0])}: {format_path(keys[0])}"
        other_keys = format_repetitions(map(format_path, keys))
        yield f"{source}{other_keys} selects Swarm's defaults for all services. {effects}"


def _list_effects(drafts: Mapping[str, ManifestDraft]) -> Iterator[str]:
    if restarted := [service for service, draft in drafts.items() if _restarts_because_of_stack(draft)]:
        yield f"Restarted even after exit code 0, unless you set `restart`: {', '.join(restarted)}"
    if probed := [service for service, draft in drafts.items() if _has_generated_field(draft, "livenessProbe")]:
        yield f"Restarted when unhealthy: {', '.join(probed)}"


def _restarts_because_of_stack(draft: ManifestDraft) -> bool:
    if draft["restart"] or selects_swarm_restarts(draft) or not _has_generated_field(draft, "restartPolicy"):
        return False
    return bool(draft.spec["restartPolicy"]["policy"] == "ALWAYS")


def _has_generated_field(draft: ManifestDraft, field: str) -> bool:
    return field in draft.spec and field not in (draft["x-cloudless"].value or {})
