"""The secrets and configuration files of a service, and where their values come from."""

from __future__ import annotations

from posixpath import dirname

from cloudless.core.compose.convert.draft import Draft
from cloudless.core.compose.convert.ledger import Line
from cloudless.core.compose.convert.values import Content, Facts, Needs, PathKind
from cloudless.core.tasks.environment import SECRETS_IN_CONTAINERS


def convert_contents(draft: Draft, facts: Facts, needs: Needs) -> None:
    top = draft.service.ledger.top
    for use in draft["secrets"]:
        name = _declare(top["secrets"][use.value["source"]], facts, needs.secrets)
        target = use["target"].value or use.value["source"]
        path = target if target.startswith("/") else f"{SECRETS_IN_CONTAINERS}/{target}"
        where = {"file": path.rpartition("/")[2]} if dirname(path) == SECRETS_IN_CONTAINERS else {"path": path}
        _add(draft, "secrets", {"name": name, **where}, use)
    for use in draft["configs"]:
        name = _declare(top["configs"][use.value["source"]], facts, needs.configs)
        target = use["target"].value or use.value["source"]
        _add(draft, "files", {"path": f"/{target.removeprefix('/')}", "config": name}, use)


def pass_over_unused(declarations: Line, used: dict[str, Content]) -> None:
    for declared in declarations:
        if _name_content(declared) not in used:
            declared.pass_over("no container has it")


def _add(draft: Draft, field: str, item: dict[str, str], use: Line) -> None:
    draft.add(field, item, use["source"], use["target"])
    for key in ("uid", "gid"):
        use[key].differ("is not set: the file can be read by the user that the container runs as")
    mode = use["mode"]
    if mode and (mode.value if isinstance(mode.value, int) else int(mode.value, 8)) & 0o111:
        mode.refuse("is not supported: the file is not executable; mount a script as a volume")
    mode.differ("is not set: the file is read-only")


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
