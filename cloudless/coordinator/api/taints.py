"""Validate the taints in a node update request and apply them to a node."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from cloudless.core.manifest.names import LABEL_LENGTH_MAX, is_label_name
from cloudless.core.model import Taint
from cloudless.errors import FieldViolation
from cloudless.rpc import codec
from cloudless.rpc.v1 import objects_pb2


def check_taints(
    to_set: Sequence[objects_pb2.Taint], to_remove: Sequence[objects_pb2.Taint], count_max: int
) -> list[FieldViolation]:
    """Validate the taints that a request adds or removes, and return all validation errors.

    A list that exceeds `count_max` is reported as a single problem.
    """
    problems: list[FieldViolation] = []
    for field, taints in (("set_taints", to_set), ("remove_taints", to_remove)):
        if len(taints) > count_max:
            problems.append(FieldViolation(field, f"must have at most {count_max} taints"))
            continue
        for index, taint in enumerate(taints):
            path = f"{field}[{index}]"
            if not is_label_name(taint.key):
                problems.append(
                    FieldViolation(
                        f"{path}.key", "must contain only letters, digits, '-', '_', '.' or '/', like a label key"
                    )
                )
            if len(taint.value) > LABEL_LENGTH_MAX:
                problems.append(FieldViolation(f"{path}.value", f"must have at most {LABEL_LENGTH_MAX} characters"))
            valid_effects = objects_pb2.TaintEffect.values()
            if taint.effect not in valid_effects or (field == "set_taints" and not taint.effect):
                problems.append(
                    FieldViolation(f"{path}.effect", "must be NO_SCHEDULE, PREFER_NO_SCHEDULE or NO_EXECUTE")
                )
    return problems


def change_taints(
    current: Iterable[Taint], to_set: Iterable[objects_pb2.Taint], to_remove: Iterable[objects_pb2.Taint]
) -> tuple[Taint, ...]:
    """Return a node's taints after an update, sorted by key and effect.

    The protobuf messages must already have passed `check_taints`.
    """
    taints = {(taint.key, taint.effect.value): taint for taint in current}
    for message in to_remove:
        effect_name = (
            objects_pb2.TaintEffect.Name(message.effect).removeprefix("TAINT_EFFECT_") if message.effect else ""
        )
        for key, effect in list(taints):
            if key == message.key and effect_name in ("", effect):
                del taints[key, effect]
    for message in to_set:
        taint = codec.from_message(message, Taint)
        taints[taint.key, taint.effect.value] = taint
    return tuple(taint for _, taint in sorted(taints.items()))
