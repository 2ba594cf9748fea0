"""How many tasks a service has, and on which nodes."""

from __future__ import annotations

import re

from cloudless.core.compose.convert.draft import Draft
from cloudless.core.compose.convert.ledger import Line
from cloudless.core.compose_labels import PROJECT_LABEL

NODE_LABEL = "cloudless.io/node"
_CONSTRAINT = re.compile(r"\s*([\w./-]+)\s*(==|!=)\s*(.*?)\s*")
_NAMES_NODES = re.compile(r"\s*(node\.id|node\.hostname|(node|engine)\.labels\.[\w./-]+)\s*==")
_LABELS = {
    "node.id": NODE_LABEL,
    "node.hostname": "cloudless.io/hostname",
    "node.platform.os": "cloudless.io/os",
    "node.platform.arch": "cloudless.io/arch",
}
_REQUIRED = "placement.affinity.nodes.required"


def convert_placement(draft: Draft, namespace: str) -> None:
    deploy = draft["deploy"]
    mode, placement = deploy["mode"], deploy["placement"]
    if mode.value in ("global", "global-job"):
        draft.put("mode", "PER_NODE", mode)
    else:
        mode.allow("replicated", "replicated-job", otherwise="must be replicated or global, with or without -job")
        # The cluster's default fills one node first, and few services say how much they need.
        draft.add("placement.antiAffinity.workloads.preferred", {"labels": {PROJECT_LABEL: namespace}, "weight": 100})
    for count in (draft["scale"], deploy["replicas"]):
        draft.copy("replicas", count)
    for constraint in placement["constraints"]:
        _convert_constraint(draft, constraint)
    for preference in placement["preferences"]:
        _convert_spread(draft, preference["spread"])
    most = placement["max_replicas_per_node"]
    if most.value == 1:
        draft.add("placement.antiAffinity.workloads.required", {"workload": draft.name}, most)
    else:
        most.allow(0, otherwise="must be 1; without it replicas are spread evenly over the nodes")


def is_placed(draft: Draft) -> bool:
    """Return whether the file says on which nodes the service runs."""
    deploy = draft["deploy"]
    own = (draft["x-cloudless"].value or {}).get("placement") if isinstance(draft["x-cloudless"].value, dict) else None
    named = any(_NAMES_NODES.match(one.value) for one in deploy["placement"]["constraints"])
    return str(deploy["mode"].value).startswith("global") or named or bool(own)


def _convert_constraint(draft: Draft, line: Line) -> None:
    found = _CONSTRAINT.fullmatch(line.value)
    subject, sign, value = found.groups() if found else ("", "", "")
    key = _LABELS.get(subject) or "".join(re.findall(r"^(?:node|engine)\.labels\.(.+)", subject))
    if subject == "node.role" and value in ("manager", "worker"):
        operator = "IN" if (sign == "==") == (value == "manager") else "NOT_IN"
        field = draft.add(_REQUIRED, {"key": "role", "operator": operator, "values": ["manager"]})
        line.differ("nodes have no role: a manager is one after `cloudless node label NODE role=manager`", field)
    elif key:
        draft.add(_REQUIRED, {"key": key, "operator": "IN" if sign == "==" else "NOT_IN", "values": [value]}, line)
    else:
        line.refuse(f"must compare node.labels.NAME, node.role or {', '.join(_LABELS)} by == or !=")


def _convert_spread(draft: Draft, spread: Line) -> None:
    topology = str(spread.value).rpartition(".")[2]
    if spread.value in ("node.id", "node.hostname"):
        draft.put("placement.spreadTopology", "node", spread)
    elif topology in ("zone", "region"):
        draft.put("placement.spreadTopology", topology)
        spread.differ(f"spreads by the {topology} that agents are started with", "placement.spreadTopology")
    else:
        spread.refuse("is not supported: tasks are spread over nodes, or by node.labels.zone or node.labels.region")
