"""Generate the manifest reference page from the declarations of the manifest fields."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.manifest.declarations import SECTIONS, SPEC
from cloudless.core.manifest.fields.declaration import Computed, Field, Inline, LocatedField, Nested, locate_fields
from cloudless.core.manifest.fields.value_types import Duration
from cloudless.core.manifest.serialization import default_values
from cloudless.core.manifest.unsupported_fields import ALL_EXECUTORS
from generators.reference.limits import render_limits

_INTRO = """\
# Manifest

```yaml
apiVersion: cloudless/v1
kind: Workload
metadata:
  name: web                  # 1 to 63 lower-case letters, digits, "-" or "."; used as a DNS name
  namespace: default         # optional; defaults to -n, CLOUDLESS_NAMESPACE or the context
  labels: {app: web}
  annotations: {}
spec:
  command: ["python3", "-m", "http.server", "$(CLOUDLESS_PORT_HTTP)"]
  ports: [{name: http}]
  replicas: 3
```

`cloudless.io/v1` is an equivalent API version, which cloudless uses when it prints a manifest.

Run `cloudless workload init` to generate a first manifest, and `cloudless workload validate -f FILE` to
[check a manifest](../guides/manifests.md#validate-manifests-in-ci-or-an-editor) without a cluster. Editors can use the
[JSON Schema](manifest.schema.json).

All fields below belong to `spec`. You can write field names in camelCase or snake_case. Uppercase values are
case-insensitive, and you can write `IF_NOT_PRESENT` as `IfNotPresent`. If a field name is unknown, cloudless rejects it
and suggests the closest known name. All errors in a file are reported together.

A file can contain several YAML documents, which are applied atomically. To use a file that was written for
[another tool](../guides/manifests.md#coming-from-kubernetes-or-nomad), such as Kubernetes, first convert it.

- A *duration* is `500ms`, `30s`, `1m30s`, `5min`, `2h`, `1d`, `1w`, or a number of seconds.
- An *amount* is a size such as `128Mi`, `1.5GiB`, `512M` or `1gb`. `M` and `MB` are 10^6 bytes, and `Mi` and `MiB` are
  2^20 bytes. Units are case-insensitive. A plain number, such as `128`, normally means MiB. A very large number (at
  least 4194304 for memory or 67108864 for storage) means bytes.
- *Cores* are written as `0.5` or `2`, and *millicores* as `500m`.

These Kubernetes field names are also accepted: `httpGet`, `tcpSocket`, `initialDelaySeconds`, `periodSeconds`,
`timeoutSeconds`, `readOnlyRootFilesystem`, `minReadySeconds` and `progressDeadlineSeconds`.

You can change `mode`, `replicas`, `priority`, `placement`, `rollout`, `drainTimeout`, `lostAfter`, `reconcile`,
`aliases`, `networks`, `sharedNetworks`, `staticAddresses`, `networkNames`, `trafficBeforeReady` and `ingress` without
replacing the workload's tasks. Changing any other field replaces the tasks.

Some manifest fields are marked as not supported yet. You must leave these fields at their default values. The
[limits](#limits) at the end of this page also apply to Compose projects.
"""


def write_manual() -> str:
    """Return the manifest reference page as Markdown."""
    return "\n".join([_INTRO, *_render_tables(), render_limits()])


def list_sections() -> dict[str, list[LocatedField]]:
    """Return the rows of each section. A declaration that is used in several places is listed only once."""
    titles = {field: title for title, fields in SECTIONS.items() for field in fields}
    sections: dict[str, dict[Field, LocatedField]] = {}
    for located in locate_fields(SPEC):
        root = located
        while root.container is not None:
            root = root.container
        if root is not located and isinstance(root.field.type, Nested):
            sections.setdefault(root.field.type.title, {})[located.field] = located
        else:
            sections.setdefault(titles[root.field], {}).setdefault(located.field, located)
    return {title: list(rows.values()) for title, rows in sections.items()}


def _render_tables() -> Iterator[str]:
    defaults = default_values()
    for title, rows in list_sections().items():
        yield f"## {title}\n"
        yield "| field | format | default | meaning |"
        yield "|---|---|---|---|"
        for located in rows:
            label = located.field.label or located.field.type.label
            default = _describe_default(located, defaults)
            if label == Duration.label and default[-1].isdigit():
                default += "s"
            yield f"| `{located.path}` | {label} | {default} | {_describe_field(located.field)} |"
        yield ""


def _describe_default(located: LocatedField, defaults: dict[str, object]) -> str:
    field = located.field
    if field.default_label or field.required:
        return field.default_label or "required"
    if located.path in defaults:
        return _format_default(defaults[located.path])
    value = located.model_default if field.default is None or isinstance(field.default, Computed) else field.default
    has_value = value not in (None, (), "") and not isinstance(field.type, Inline)
    return _format_default(field.type.write(value) if has_value else None)


def _format_default(value: object) -> str:
    match value:
        case None | "" | [] | {}:
            return "none"
        case bool():
            return "true" if value else "false"
        case _:
            return str(value)


def _describe_field(field: Field) -> str:
    missing = field.unsupported_by
    marks = []
    if missing == ALL_EXECUTORS:
        marks.append("This field is not supported yet.")
    elif missing:
        marks += [f"The `{executor.value}` executor does not support this field yet." for executor in missing]
    return " ".join([field.description, *marks])
