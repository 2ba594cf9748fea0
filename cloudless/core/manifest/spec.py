"""Parse and validate the `spec` section of a workload manifest. Rules that involve several fields are checked last."""

from __future__ import annotations

from cloudless.core.manifest.cross_field_checks import check_cross_field_rules
from cloudless.core.manifest.declarations import SPEC
from cloudless.core.manifest.fields.reader import read_record
from cloudless.core.model import WorkloadMode, WorkloadSpec
from cloudless.core.text.field_reader import Fields, FieldViolations

DEFAULT_SPEC: WorkloadSpec = read_record(SPEC, Fields(None, "spec", FieldViolations()))
"""The specification that results from an empty manifest."""


def read_spec(fields: Fields) -> WorkloadSpec:
    """Parse a workload specification and add any validation errors to `fields.problems`.

    The result can still contain fields that this version does not support.
    """
    has_replicas = fields.has("replicas")
    fields.reject_reserved("startupProbe")
    spec: WorkloadSpec = read_record(SPEC, fields)
    if spec.mode is WorkloadMode.PER_NODE and has_replicas:
        fields.problems.add(
            fields.at("replicas"),
            "this field cannot be combined with `mode: PER_NODE`, which runs one task on each eligible node",
        )
    check_cross_field_rules(spec, fields)
    return spec
