"""Plan the creation of a preview, or its renewal for another deployment."""

from __future__ import annotations

from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import ExecutorKind, PreviewRecord, PreviewSettings
from cloudless.core.model.preview import LOGIN_SECRET, SEPARATOR, build_preview_namespace
from cloudless.core.name_patterns import NAME_PATTERN, PLAIN_NAME
from cloudless.core.plan import Change, PutRecord
from cloudless.core.secrets.secret_catalog import find_secret
from cloudless.core.state.cluster_view import View, find_record, record_unchanged
from cloudless.core.state.preview_catalog import (
    find_preview,
    get_settings,
    has_records,
    list_directories,
    list_previews,
)
from cloudless.core.tasks.node_features import LIMIT_CONTAINER_MEMORY
from cloudless.core.text.field_reader import quote
from cloudless.core.volumes.restore_state import find_restore
from cloudless.core.volumes.volume_lookup import find_volume
from cloudless.errors import Conflict, FieldViolation, InvalidSpec

NAME_LENGTH_MAX = 40
"""This leaves room for the prefix of an additional host name."""


def parse_namespace(view: View, project: str, name: str) -> str:
    """Return the namespace of a preview. Raises InvalidSpec, or Conflict if it is in use for something else."""
    namespace = build_preview_namespace(project, name)
    if not PLAIN_NAME.fullmatch(name) or SEPARATOR in name or len(name) > NAME_LENGTH_MAX:
        expected = f"1 to {NAME_LENGTH_MAX} lowercase letters, digits and single hyphens, as in pr-42"
        raise InvalidSpec([FieldViolation("preview", f"the name {quote(name)} must consist of {expected}")])
    if not NAME_PATTERN.fullmatch(namespace):
        raise InvalidSpec(
            [FieldViolation("preview", f"{quote(namespace)} must be a namespace of at most 63 characters")]
        )
    if (preview := find_preview(view, namespace)) is None or preview.is_service_copy:
        if preview or has_records(view, namespace) or find_record(view, PreviewSettings, namespace):
            raise Conflict(f"namespace {namespace} already exists and is not a preview", hint="choose another name")
        if any(list_directories(view, namespace)):  # The cluster state may have been restored from a backup.
            raise Conflict(
                f"nodes have volumes in namespace {namespace}, which is not a preview",
                hint=f"choose another name, or remove them with `cloudless volume delete {namespace}/VOLUME --purge`",
            )
    return namespace


def renew_preview(view: View, project: str, name: str, actor: str, now_ms: int, *, with_data: bool) -> PreviewRecord:
    """Return the record of a preview that is about to be deployed. Raises InvalidSpec or Conflict."""
    namespace, settings = parse_namespace(view, project, name), get_settings(view, project)
    options = "" if settings.enabled else f" --domain {settings.domain or 'DOMAIN'}"
    options += " --volume VOLUME" if with_data else ""
    enable = f"an admin must run `cloudless preview enable {project}{options}`"
    if not settings.enabled:
        raise Conflict(f"previews are not enabled for project {project}", hint=enable)
    if view.cluster is not None and view.cluster.automation_paused:
        raise Conflict("a restored cluster has no previews until it is resumed", hint="run `cloudless cluster resume`")
    if with_data and not (settings.volumes or settings.secrets):
        raise Conflict(f"previews of project {project} may not copy data", hint=enable)
    preview = find_preview(view, namespace) or PreviewRecord(
        namespace=namespace,
        project=project,
        name=name,
        host=f"{name}.{settings.domain}",
        with_data=with_data,
        created_by=actor,
    )
    if preview.deleting:
        raise Conflict(f"preview {name} is still being deleted", hint="wait, or choose another name")
    if with_data and not preview.with_data:
        raise Conflict(f"preview {name} was created without data", hint=f"run `cloudless down --preview {name}` first")
    secrets = tuple(sorted({*preview.secrets, *list_secrets_to_copy(view, preview)}))
    return replace(preview, secrets=secrets, expires_at_ms=now_ms + settings.ttl_s * 1000)


def plan_renewal(view: View, preview: PreviewRecord, previews_max: int) -> Change:
    """`previews_max` is the limit of the caller, or 0. Touching the settings serializes concurrent creations."""
    own = [other for other in list_previews(view) if other.created_by == preview.created_by]
    names = [other.name for other in own if not other.deleting]
    if find_preview(view, preview.namespace) is None and 0 < previews_max <= len(names):
        raise Conflict(
            f"{preview.created_by} has reached its limit of {previews_max} previews: {', '.join(names)}",
            hint="delete one with `cloudless down --preview NAME`",
        )
    key, settings_key = keys.preview(preview.namespace), keys.preview_settings(preview.project)
    return Change(
        puts=(PutRecord(key, preview),),
        touches=(settings_key,),
        preconditions=(record_unchanged(view, key), record_unchanged(view, settings_key)),
        reason=f"prepare preview {preview.name} of project {preview.project}",
    )


def list_missing_volumes(view: View, preview: PreviewRecord) -> list[str]:
    """Return the volumes to clone, which include those whose last clone has failed."""
    names = get_settings(view, preview.project).volumes if preview.with_data else ()
    volumes = ((name, find_volume(view, preview.namespace, name)) for name in names)
    return [name for name, stored in volumes if not stored or not (stored.record.id or find_restore(stored.record))]


def list_secrets_to_copy(view: View, preview: PreviewRecord) -> list[str]:
    """Only the login follows later changes, because a cloned database keeps the password that it had."""
    settings = get_settings(view, preview.project)
    allowed = settings.secrets if preview.with_data else ()
    names = {name for name in allowed if find_secret(view, preview.namespace, name) is None}
    if not settings.allow_from and find_secret(view, preview.project, LOGIN_SECRET):
        names.add(LOGIN_SECRET)
    return sorted(names)


def needs_random_login(view: View, preview: PreviewRecord) -> bool:
    """If the project has no login, the routes of the preview get one that nobody knows, and so admit no visitor."""
    has_login = any(find_secret(view, namespace, LOGIN_SECRET) for namespace in (preview.project, preview.namespace))
    return not has_login and not get_settings(view, preview.project).allow_from


def require_memory_limits(view: View) -> None:
    """Raise Conflict if every node that runs containers would reject the memory limit of a preview's tasks."""
    infos = [
        node.info
        for node in view.nodes.values()
        if node.info is not None and ExecutorKind.DOCKER.value in node.info.executors
    ]
    if infos and all(LIMIT_CONTAINER_MEMORY in info.unable for info in infos):
        raise Conflict(
            "cannot deploy a preview, because it needs memory limits, which Docker cannot enforce on any node",
            hint="enable the memory cgroup controller (on a Raspberry Pi, add `cgroup_enable=memory` to cmdline.txt) "
            "and reboot the server",
        )
