"""The secrets and configuration files of a service, and where their values come from."""

from __future__ import annotations

from posixpath import dirname

from cloudless.core.compose.convert.draft import Draft
from cloudless.core.compose.convert.ledger import Line
from cloudless.core.compose.convert.values import Content, Facts, Needs, PathKind
from cloudless.core.tasks.environment import SECRETS_IN_CONTAINERS
from cloudless.core.tasks.file_permissions import WORLD_READABLE, find_intended_mode

_PERMISSION_KEYS = ("mode", "uid", "gid")


def convert_contents(draft: Draft, facts: Facts, needs: Needs) -> None:
    top = draft.service.ledger.top
    for use in draft["secrets"]:
        name = _declare(top["secrets"][use.value["source"]], facts, needs.secrets)
        target = use["target"].value or use.value["source"]
        path = target if target.startswith("/") else f"{SECRETS_IN_CONTAINERS}/{target}"
        where = {"file": path.rpartition("/")[2]} if dirname(path) == SECRETS_IN_CONTAINERS else {"path": path}
        _add(draft, "secrets", {"name": name, **where}, use, facts)
    for use in draft["configs"]:
        name = _declare(top["configs"][use.value["source"]], facts, needs.configs)
        target = use["target"].value or use.value["source"]
        _add(draft, "files", {"path": f"/{target.removeprefix('/')}", "config": name}, use, facts)


def pass_over_unused(declarations: Line, used: dict[str, Content]) -> None:
    for declared in declarations:
        if _name_content(declared) not in used:
            declared.pass_over("no container has it")


def _add(draft: Draft, field: str, item: dict[str, str], use: Line, facts: Facts) -> None:
    if not facts.sets_file_permissions:
        draft.add(field, item, use["source"], use["target"])
        _note_unsupported_permissions(use)
        return
    permissions = _convert_permissions(use)
    added = draft.add(field, item | permissions, use["source"], use["target"])
    for key in _PERMISSION_KEYS:
        use[key].honour(f"becomes spec.{added}.{key}", f"{added}.{key}")


def _convert_permissions(use: Line) -> dict[str, str]:
    """Return the manifest's `mode`, `uid` and `gid`. Compose's default mode is 0444, even for a file with an owner."""
    owners = {key: use[key].value for key in ("uid", "gid") if use[key].value}
    if not use["mode"]:
        return {"mode": f"{WORLD_READABLE:04o}", **owners} if owners else {}
    mode = _read_mode(use["mode"])
    # Docker Compose ignores the mode of a file on the host, so working projects contain modes such as `644`.
    if intended := find_intended_mode(mode):
        use["mode"].differ(
            f"is read as {intended:04o}: write it with a leading zero, because {mode} is decimal in YAML"
        )
    return {"mode": f"{intended or mode:04o}", **owners}


def _note_unsupported_permissions(use: Line) -> None:
    reason = "is not applied until you run `cloudless cluster upgrade --finish` and `compose up` again"
    if use["mode"] and _read_mode(use["mode"]) & 0o111:
        use["mode"].refuse(f"{reason}: the file would not be executable")
    for key in _PERMISSION_KEYS:
        use[key].differ(
            f"{reason}: unless `user` is a number, every user in the container may be able to read the file"
        )


def _read_mode(line: Line) -> int:
    return line.value if isinstance(line.value, int) else int(line.value, 8)


def _name_content(declared: Line) -> str:
    """Return its name in the namespace; only an external one keeps that which Docker has for it."""
    return str(declared["name"].value or declared.key) if declared["external"].value else declared.key


def _declare(declared: Line, facts: Facts, into: dict[str, Content]) -> str:
    project, name = declared.ledger.project, _name_content(declared)
    file, variable, content, external = (declared[key] for key in ("file", "environment", "content", "external"))
    if file and facts.paths.get(file.value) is not PathKind.FILE:
        file.refuse(f"names {file.value}, which is no file")
    if variable and variable.value not in project.variables:
        variable.refuse(f"names the variable {variable.value}, which is not set")
    into[name] = Content(
        name=name,
        place=project.place_of(declared.path),
        file=file.value or "",
        text=project.variables.get(variable.value, "") if variable else content.value or "",
        external=bool(external.value),
    )
    for line in (file, variable, content, external, declared["name"]):
        line.honour(f"is {name} in the project's namespace")
    declared["labels"].pass_over("concerns only Docker's own list")
    return name
