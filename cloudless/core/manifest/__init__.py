"""Parse, validate and serialize workload manifests.

Fields that a manifest omits get the defaults of `WorkloadSpec`. No field is ignored. An unknown field is rejected with
a suggestion for the closest known name, and a field that this version recognizes but does not implement is rejected as
unsupported (`unsupported_fields`). All problems in all documents are reported together. InvalidSpec is the only
exception that is raised for any input.

Each field is declared once in `declarations`, and the generic code in `fields` interprets the declarations. `document`
parses whole documents, and `spec` parses the workload specification. Most other modules contain the custom parsers and
cross-field checks for one group of fields. `serialization` converts a record back into a manifest, which parses to the
same specification.
"""

from cloudless.core.manifest.declarations import DEFAULT_NAMESPACE
from cloudless.core.manifest.declarations.scheduling import PRIORITY_MAX
from cloudless.core.manifest.document import (
    API_VERSIONS,
    DOCUMENTS_MAX,
    WorkloadManifest,
    parse_manifest,
    parse_manifests,
)
from cloudless.core.manifest.names import require_dns_name
from cloudless.core.manifest.redaction.spec_redaction import redact_record, restore_annotations, restore_redacted_values
from cloudless.core.manifest.rollout import REPLICAS_MAX
from cloudless.core.manifest.serialization import diff_fields, diff_values, to_manifest
from cloudless.core.manifest.unquoted_env_values import env_order, resolve_unquoted_env
from cloudless.core.tasks.task_template import build_task_spec, same_task_template

__all__ = [
    "API_VERSIONS",
    "DEFAULT_NAMESPACE",
    "DOCUMENTS_MAX",
    "PRIORITY_MAX",
    "REPLICAS_MAX",
    "WorkloadManifest",
    "build_task_spec",
    "diff_fields",
    "diff_values",
    "env_order",
    "parse_manifest",
    "parse_manifests",
    "redact_record",
    "require_dns_name",
    "resolve_unquoted_env",
    "restore_annotations",
    "restore_redacted_values",
    "same_task_template",
    "to_manifest",
]
