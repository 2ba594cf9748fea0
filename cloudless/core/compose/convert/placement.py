"""Convert a service's replica count and placement constraints."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.compose_labels import PROJECT_LABEL
from cloudless.core.volumes.names import IMAGE_VOLUME

NODE_LABEL = "cloudless.io/node"
_CONSTRAINT = re.compile(r"\s*([\w./-]+)\s*(==|!=)\s*(.*?)\s*")
_NODE_SELECTING_CONSTRAINT = re.compile(r"\s*(node\.id|node\.hostname|(node|engine)\.labels\.[\w./-]+)\s*==")
_LABELS = {
    "node.id": NODE_LABEL,
    "node.hostname": "cloudless.io/hostname",
    "node.platform.os": "cloudless.io/os",
    "node.platform.arch": "cloudless.io/arch",
}
_REQUIRED = "placement.affinity.nodes.required"


def convert_placement(draft: ManifestDraft, namespace: str) -> None:
    deploy = draft["deploy"]
    mode, placement = deploy["mode"], deploy["placement"]
    if mode.value in ("global", "global-job"):
        draft.put("mode", "PER_NODE", mode)
    else:
        mode.allow(
            "replicated",
            "replicated-job",
            otherwise="`mode` must be `replicated`, `replicated-job`, `global` or `global-job`",
        )
        # Spread the project's tasks. With `pack`, the scheduler fills one node first, and few Compose services declare
        # resource requests. With `balance`, it ignores this rule.
        draft.add("placement.antiAffinity.workloads.preferred", {"labels": {PROJECT_LABEL: namespace}, "weight": 100})
    for count in (draft["scale"], deploy["replicas"]):
        draft.copy("replicas", count)
    for constraint in placement["constraints"]:
        _convert_constraint(draft, constraint)
    for preference in placement["preferences"]:
        _convert_spread(draft, preference["spread"])
    max_per_node = placement["max_replicas_per_node"]
    if max_per_node.value == 1:
        draft.add("placement.antiAffinity.workloads.required", {"workload": draft.name}, max_per_node)
    else:
        max_per_node.allow(
            0,
            otherwise="only a limit of 1 replica per node is supported; omit this setting to spread the replicas "
            "evenly across the nodes",
        )


def has_explicit_placement(draft: ManifestDraft) -> bool:
    """Return whether the Compose file specifies which nodes the service runs on."""
    deploy = draft["deploy"]
    override = read_extension(draft).get("placement")
    if isinstance(override, dict):
        override = override.keys() - {"group"}  # A group selects no node.
    selects_nodes = any(
        _NODE_SELECTING_CONSTRAINT.match(constraint.value) for constraint in deploy["placement"]["constraints"]
    )
    return str(deploy["mode"].value).startswith("global") or selects_nodes or bool(override)


def read_extension(draft: ManifestDraft) -> Mapping[str, Any]:
    """Return the manifest fields in a service's `x-cloudless`. They are not validated yet and can have any value."""
    extension = draft["x-cloudless"].value
    return extension if isinstance(extension, dict) else {}


def is_global(draft: ManifestDraft) -> bool:
    mode = read_extension(draft).get("mode", draft.spec.get("mode"))
    return re.sub("[-_]", "", str(mode)).upper() == "PERNODE"


def list_required_labels(draft: ManifestDraft) -> dict[str, str]:
    """Return the labels that a service's node must have."""
    return {key: values[0] for key, is_in, values in list_label_rules(draft) if is_in and len(values) == 1}


def accepts_labels(draft: ManifestDraft, labels: Mapping[str, str], *, is_complete: bool) -> bool:
    """Return whether a service may run on a node with these labels. Unless `is_complete`, the node has more labels."""
    rules = (rule for rule in list_label_rules(draft) if is_complete or rule[0] in labels)
    return all((labels.get(key) in values) == is_in for key, is_in, values in rules)


def select_volumes(workload: str, spec: Mapping[str, Any], volume_nodes: Mapping[str, str]) -> dict[str, str]:
    """Return the existing volumes that a manifest uses, including its image volumes, and their nodes."""
    mounts = spec.get("volumes") or ()
    persistent = (mount for mount in mounts if isinstance(mount, dict) and mount.get("persistent"))
    names = {mount.get("claim") or f"{workload}.{mount.get('name')}" for mount in persistent}
    names.add(f"{workload}.{IMAGE_VOLUME}")
    return {
        name: node for name, node in sorted(volume_nodes.items()) if name.rpartition(".")[0] in names or name in names
    }


def list_label_rules(draft: ManifestDraft) -> list[tuple[str, bool, list[str]]]:
    """Return the label rules of a service as (key, whether the values are allowed or forbidden, values)."""
    placement, override = draft.spec.get("placement", {}), read_extension(draft).get("placement")
    selector = override.get("nodeSelector") if isinstance(override, dict) else None
    selected = {**placement.get("nodeSelector", {}), **(selector if isinstance(selector, dict) else {})}
    terms = placement.get("affinity", {}).get("nodes", {}).get("required", ())
    return [
        *((term["key"], term.get("operator", "IN") == "IN", term["values"]) for term in terms),
        *((key, True, [str(value)]) for key, value in selected.items()),
    ]


def _convert_constraint(draft: ManifestDraft, setting: ComposeSetting) -> None:
    match = _CONSTRAINT.fullmatch(setting.value)
    subject, comparison, value = match.groups() if match else ("", "", "")
    key = _LABELS.get(subject) or "".join(re.findall(r"^(?:node|engine)\.labels\.(.+)", subject))
    if subject == "node.role" and value in ("manager", "worker"):
        operator = "IN" if (comparison == "==") == (value == "manager") else "NOT_IN"
        field = draft.add(_REQUIRED, {"key": "role", "operator": operator, "values": ["manager"]})
        setting.mark_different(
            "`node.role` is matched against the node label `role`; to label a node as a manager, run `cloudless "
            "node label NODE role=manager`",
            field,
        )
    elif key:
        draft.add(
            _REQUIRED, {"key": key, "operator": "IN" if comparison == "==" else "NOT_IN", "values": [value]}, setting
        )
    else:
        setting.reject(
            "a constraint must use == or != with one of these attributes: node.labels.NAME, node.role, "
            f"{', '.join(_LABELS)}"
        )


def _convert_spread(draft: ManifestDraft, spread: ComposeSetting) -> None:
    topology = str(spread.value).rpartition(".")[2]
    if spread.value in ("node.id", "node.hostname"):
        draft.put("placement.spreadTopology", "node", spread)
    elif topology in ("zone", "region"):
        draft.put("placement.spreadTopology", topology)
        spread.mark_different(
            f"containers are spread across nodes according to the {topology} setting of each node's agent",
            "placement.spreadTopology",
        )
    else:
        spread.reject(
            "this spread preference is not supported: containers can only be spread by node, node.labels.zone or "
            "node.labels.region"
        )
