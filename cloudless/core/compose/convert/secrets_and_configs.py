"""Convert a service's secrets and configs, and record the source of each value."""

from __future__ import annotations

from posixpath import dirname

from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts, PathKind, Prerequisites, SecretOrConfig
from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.tasks.environment import SECRETS_IN_CONTAINERS
from cloudless.core.tasks.file_permissions import WORLD_READABLE, find_intended_mode

_EXECUTABLE_MODE = "0555"
_PERMISSION_KEYS = ("mode", "uid", "gid")


def convert_secrets_and_configs(draft: ManifestDraft, facts: DeploymentFacts, prerequisites: Prerequisites) -> None:
    root = draft.service.report.root
    for reference in draft["secrets"]:
        name = register_content(root["secrets"][reference.value["source"]], facts, prerequisites.secrets)
        target = reference["target"].value or reference.value["source"]
        path = target if target.startswith("/") else f"{SECRETS_IN_CONTAINERS}/{target}"
        location = {"file": path.rpartition("/")[2]} if dirname(path) == SECRETS_IN_CONTAINERS else {"path": path}
        _add_file(draft, "secrets", {"name": name, **location}, reference, facts)
    for reference in draft["configs"]:
        name = register_content(root["configs"][reference.value["source"]], facts, prerequisites.configs)
        target = reference["target"].value or reference.value["source"]
        _add_file(draft, "files", {"path": f"/{target.removeprefix('/')}", "config": name}, reference, facts)


def mark_unused_declarations(declarations: ComposeSetting, used: dict[str, SecretOrConfig]) -> None:
    for declaration in declarations:
        if _get_stored_name(declaration) not in used and not declaration.report.has_result(declaration.path):
            declaration.mark_no_effect("this secret or config has no effect, because no container uses it")


def _add_file(
    draft: ManifestDraft, field: str, item: dict[str, str], reference: ComposeSetting, facts: DeploymentFacts
) -> None:
    permissions = _convert_permissions(reference)
    declaration = reference.report.root[str(reference.path[2])][reference.value["source"]]
    # Docker Compose mounts the local file, so a script stays executable.
    if declaration["file"].value in facts.programs and not reference["mode"]:
        permissions["mode"] = _EXECUTABLE_MODE
    added = draft.add(field, item | permissions, reference["source"], reference["target"])
    for key in _PERMISSION_KEYS:
        reference[key].accept(f"becomes spec.{added}.{key}", f"{added}.{key}")


def _convert_permissions(reference: ComposeSetting) -> dict[str, str]:
    """Convert the file permissions of a secret or config to the manifest fields `mode`, `uid` and `gid`.

    Compose's default mode is 0444, even for a file with an owner.
    """
    owners = {key: reference[key].value for key in ("uid", "gid") if reference[key].value}
    if not reference["mode"]:
        return {"mode": f"{WORLD_READABLE:04o}", **owners} if owners else {}
    mode = _read_mode(reference["mode"])
    # Docker Compose ignores the mode of a file on the host, so working projects contain modes such as `644`.
    if intended := find_intended_mode(mode):
        reference["mode"].mark_different(
            f"the file mode {mode} has no leading zero and is assumed to mean octal {intended:04o}; write "
            f"{intended:04o} so that YAML does not parse it as decimal"
        )
    return {"mode": f"{intended or mode:04o}", **owners}


def _read_mode(setting: ComposeSetting) -> int:
    return setting.value if isinstance(setting.value, int) else int(setting.value, 8)


def _get_stored_name(declaration: ComposeSetting) -> str:
    """Return the name under which a secret or config is stored in the namespace.

    Only external secrets and configs keep their Docker name. All others are named after their key.
    """
    return str(declaration["name"].value or declaration.key) if declaration["external"].value else declaration.key


def register_content(declaration: ComposeSetting, facts: DeploymentFacts, contents: dict[str, SecretOrConfig]) -> str:
    project, name = declaration.report.project, _get_stored_name(declaration)
    file, variable, content, external = (declaration[key] for key in ("file", "environment", "content", "external"))
    if facts.preview is not None and declaration.path[0] == "secrets" and name in facts.preview.secrets:
        contents[name] = SecretOrConfig(name=name, place=project.find_location(declaration.path), external=True)
        declaration.mark_different("the preview uses a copy of the project's secret")
        return name
    if file and facts.paths.get(file.value) is not PathKind.FILE:
        file.reject(f"{file.value} does not exist or is not a regular file")
    if variable and variable.value not in project.variables:
        variable.reject(f"the environment variable {variable.value} is not set")
    contents[name] = SecretOrConfig(
        name=name,
        place=project.find_location(declaration.path),
        file=file.value or "",
        text=project.variables.get(variable.value, "") if variable else content.value or "",
        external=bool(external.value),
    )
    for setting in (file, variable, content, external, declaration["name"]):
        setting.accept(f"this secret or config is stored as {name} in the project's namespace")
    declaration["labels"].mark_no_effect("these labels have no effect, because they only apply to Docker objects")
    return name
