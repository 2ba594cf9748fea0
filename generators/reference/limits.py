"""Generate the table of the limits of manifests and Compose projects from the constants that enforce them."""

from __future__ import annotations

from cloudless.adapters import compose_yaml, yaml_documents
from cloudless.adapters.manifest_reader.worker import CPU_LIMIT_S, MEMORY_BYTES
from cloudless.client.compose.project_loader import FILE_BYTES_MAX
from cloudless.coordinator.api.compose_deploy.handler import REQUEST_BYTES_MAX
from cloudless.coordinator.state.group_commit import CommitSettings
from cloudless.coordinator.workers.planner_thread import PLANNING_TIMEOUT_S, TASKS_MAX
from cloudless.core import secret_size_limits
from cloudless.core.artifacts import artifact_catalog, index_encoding
from cloudless.core.compose.resolve import interpolation
from cloudless.core.compose.resolve.document_assembly import INCLUDES_MAX
from cloudless.core.compose.resolve.service_inheritance import CHAIN_LENGTH_MAX
from cloudless.core.compose.self_contained import deployment_contents
from cloudless.core.keys import Kind
from cloudless.core.manifest import container, ingress
from cloudless.core.manifest.cross_field_checks import TEMPLATE_BYTES_MAX
from cloudless.core.manifest.declarations import ANNOTATIONS_MAX, SPEC
from cloudless.core.manifest.fields.declaration import RecordList
from cloudless.core.manifest.fields.value_types import Custom, TextList, TextMap
from cloudless.core.manifest.rollout import REPLICAS_MAX
from cloudless.core.secrets import secret_catalog
from cloudless.core.tasks import discovered_ports

_INTRO = """\
## Limits

The table uses the keys of Compose files, with the manifest fields in parentheses if they differ. A deployment is one
`compose up` or `workload apply` command. If a project exceeds the limits of a deployment, deploy it in parts with
`cloudless compose up --no-deps SERVICE…`.

| Scope | Subject | Limit |
|---|---|---|
"""


def render_limits() -> str:
    scopes = {
        "Service": _list_service_limits(),
        "Deployment": _list_deployment_limits(),
        "Namespace": _list_namespace_limits(),
        "Compose file": _list_file_limits(),
    }
    rows = (f"| {scope} | {subject} | {limit} |\n" for scope in scopes for subject, limit in scopes[scope].items())
    return _INTRO + "".join(rows)


def _list_service_limits() -> dict[str, str]:
    return {
        "`environment` and `env_file` (`env`)": _describe_texts("env", "variables"),
        "`entrypoint` (`command`) and `command` (`args`)": _describe_texts("command", "arguments"),
        "`labels` (`containerLabels`)": _describe_texts("containerLabels", "labels"),
        "Total text of the image, command, variables, labels, probes and mounts": _format_bytes(TEMPLATE_BYTES_MAX),
        "`ports`, and the ports of routes (`ports`)": f"{_count('ports')}, including each port of a range",
        "[Discovered ports](../guides/networking.md#discovered-ports)": f"{discovered_ports.PORTS_MAX} of each kind",
        "`volumes`, `tmpfs`, `secrets` and `configs` (`files`)": _count("volumes", "tmpfs", "secrets", "files"),
        "`depends_on` (`after`)": _count("after"),
        "`networks`": _count("networks"),
        "Aliases and `links` (`networkNames`)": _count("networkNames.aliases", "networkNames.links"),
        "`devices`, `dns`, `extra_hosts` and `sysctls`": f"{container.ITEMS_MAX} each",
        "`annotations` and `deploy.labels`": f"{ANNOTATIONS_MAX}, including a few that cloudless adds",
        "Routes (`ingress`)": f"{_count('ingress')} routes with {ingress.HOSTS_MAX} hosts and {ingress.PATHS_MAX} "
        f"paths each, and {_format_bytes(ingress.ROUTES_BYTES_MAX)} of text in total",
        "`pre_start` (`preDeploy`)": f"{_count('preDeploy')} steps",
        "Replicas": f"{REPLICAS_MAX:,}",
    }


def _list_deployment_limits() -> dict[str, str]:
    commit = CommitSettings()
    return {
        "Services (documents)": str(yaml_documents.DOCUMENTS_MAX),
        "Size of the manifests": f"{_format_bytes(yaml_documents.TEXT_BYTES_MAX)}, {yaml_documents.VALUES_MAX:,} keys "
        f"and values, and {yaml_documents.DEPTH_MAX} levels of nesting",
        "Parsing on the coordinator": f"{CPU_LIMIT_S:g} s of CPU time and {_format_bytes(MEMORY_BYTES)} of memory",
        "Changes in one transaction, also for a rollback": f"{commit.batch_ops_max} writes, which is enough for about "
        f"120 changed services, and {_format_bytes(commit.batch_bytes_max)} for their old and new settings",
        "A release that can be restored": "The settings of all services must also fit in that transaction. "
        "Otherwise, `up` deploys them with a warning.",
        "`plan`": f"{TASKS_MAX:,} tasks and {PLANNING_TIMEOUT_S:g} s",
        "A Compose file from the console": f"{_format_bytes(REQUEST_BYTES_MAX)} with its variables, and "
        f"{deployment_contents.VALUES_MAX} secrets and configs",
    }


def _list_namespace_limits() -> dict[str, str]:
    secret, config = (secret_size_limits.LIMITS[kind].value_bytes_max for kind in (Kind.SECRET, Kind.CONFIG))
    return {
        "Secrets": f"{secret_catalog.COUNT_MAX:,} of {_format_bytes(secret)} each",
        "Configs": f"{secret_catalog.COUNT_MAX:,} of {_format_bytes(config)} each",
        "Pushed images and folders": f"{artifact_catalog.COUNT_MAX}, each with {index_encoding.ENTRIES_MAX:,} files "
        f"and {_format_bytes(index_encoding.SIZE_BYTES_MAX)}",
    }


def _list_file_limits() -> dict[str, str]:
    return {
        "Size, also of an env file": _format_bytes(FILE_BYTES_MAX),
        "YAML with expanded aliases": f"{compose_yaml.VALUES_MAX:,} keys and values, and {compose_yaml.DEPTH_MAX} "
        "levels of nesting",
        "Interpolation": f"{interpolation.DEPTH_MAX} levels of `${{…}}`, and {interpolation.LENGTH_MAX:,} characters "
        "in the result",
        "`extends` and `include`": f"{CHAIN_LENGTH_MAX} levels, and {INCLUDES_MAX:,} included files",
    }


def _get_type(path: str) -> TextList | TextMap | RecordList:
    declared = SPEC.by_path[path].type
    shape = declared.shape if isinstance(declared, Custom) else declared
    assert isinstance(shape, TextList | TextMap | RecordList)
    return shape


def _count(*paths: str) -> str:
    """Return the maximum number of entries, which must be the same for all `paths`."""
    (count,) = {_get_type(path).count_max for path in paths}
    return f"{count:,} each" if len(paths) > 1 else f"{count:,}"


def _describe_texts(path: str, noun: str) -> str:
    shape = _get_type(path)
    assert not isinstance(shape, RecordList)
    return f"{shape.count_max:,} {noun} of {shape.length_max:,} characters each"


def _format_bytes(size_bytes: int) -> str:
    shift, unit = next(pair for pair in ((30, "GiB"), (20, "MiB"), (10, "KiB")) if size_bytes >> pair[0])
    return f"{size_bytes / 2**shift:g} {unit}"
