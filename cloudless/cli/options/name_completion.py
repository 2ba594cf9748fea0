"""Parameter types for object names, with shell completion and suggestions for misspelled names.

Names are also accepted in the form that `-o name` prints. The cluster is queried with a short timeout, and only when
the user presses TAB or a name is not found. Users only see the names of objects that they are allowed to read.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from cloudless.errors import CloudlessError

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

LOOKUP_TIMEOUT_S = 1.0
SUGGESTIONS_MAX = 3


class Name(click.ParamType):
    """A parameter type for an object name, such as `web` or `workload/web`.

    `aliases` lists the other kind prefixes that list commands print for the same objects.
    """

    name = "text"

    def __init__(self, kind: str, *aliases: str) -> None:
        self.kind = kind
        self._prefixes = tuple(f"{alias}/" for alias in (kind, *aliases))

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        prefix = next((prefix for prefix in self._prefixes if str(value).startswith(prefix)), "")
        # A bare `node/` is left unchanged, because "" would mean that no node was specified.
        return (value[len(prefix) :] or value) if prefix else value

    def shell_complete(self, ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
        from click.shell_completion import CompletionItem

        prefix = f"{self.kind}/" if incomplete.startswith(f"{self.kind}/") else ""
        partial_name = incomplete.removeprefix(prefix)
        value = ctx.params.get(param.name or "") or ()
        used = {value} if isinstance(value, str) else set(value)
        names = (name for name in list_names(ctx, self.kind) if name.startswith(partial_name) and name not in used)
        return [CompletionItem(prefix + name) for name in names]


WORKLOAD = Name("workload")
NODE = Name("node")
TASK = Name("task")
COORDINATOR = Name("coordinator", "member", "joiner")
CONTEXT = Name("context")
NAMESPACE = Name("namespace")
VOLUME = Name("volume")
TOKEN = Name("token")
BACKUP = Name("backup")
SECRET = Name("secret")
DESTINATION = Name("destination")
CONFIG = Name("config")
IMAGE = Name("image")
FOLDER = Name("folder")
CERTIFICATE = Name("certificate")
REGISTRY = Name("registry")
_NAMESPACED = (WORKLOAD, VOLUME, SECRET, CONFIG, IMAGE, FOLDER, CERTIFICATE)


class Generation(click.IntRange):
    """A parameter type for a workload's template generation, such as `3` or `revision/3`.

    `workload history` prints the second form.
    """

    def __init__(self) -> None:
        super().__init__(min=1)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        number: Any = value.removeprefix("revision/") if isinstance(value, str) else value
        return super().convert(number, param, ctx)


GENERATION = Generation()


def list_names(ctx: click.Context, kind: str) -> list[str]:
    """Fetch the names of all cluster objects of one kind, for shell completion. Return an empty list if the lookup
    fails or times out.
    """
    from cloudless.cli.options.client_options import Options
    from cloudless.client.operations.object_names import list_object_names

    options = ctx.ensure_object(Options)
    try:
        if kind == CONTEXT.kind:
            from cloudless.client.identity.contexts import ContextFile

            return sorted(ContextFile().load().contexts)
        options.apply_context()
        options.timeout_s = min(options.timeout_s, LOOKUP_TIMEOUT_S)
        with options.client() as client:
            return list_object_names(client, kind, options.namespace)
    except (CloudlessError, OSError):
        return []


def suggest(ctx: click.Context, message: str) -> str:
    """Return a "did you mean" hint for a name that is misspelled or belongs to another namespace, or else ""."""
    import difflib

    from cloudless.core.text.folder_names import split_path_argument

    for param in ctx.command.params:
        value = ctx.params.get(param.name or "")
        if not isinstance(param.type, Name) or not value:
            continue
        for name in (value,) if isinstance(value, str) else value:
            if name.rpartition("/")[2] not in message or (param.type is VOLUME and split_path_argument(name)):
                continue  # The error about a path has its own suggestions.
            existing = list_names(ctx, param.type.kind)
            if name in existing:
                continue  # The object exists, so something else was not found, such as a version.
            if param.type in _NAMESPACED and (hint := suggest_namespace(ctx, param.type, name)):
                return hint
            if matches := difflib.get_close_matches(name, existing, n=SUGGESTIONS_MAX):
                return f"did you mean {' or '.join(matches)}?"
    return ""


def suggest_namespace(ctx: click.Context, name_type: Name, name: str) -> str:
    """Return a hint if an object with this name exists only in other namespaces that the user may read."""
    from cloudless.cli.options.client_options import Options
    from cloudless.client.operations.object_names import find_other_namespaces

    options = ctx.ensure_object(Options)
    try:
        # A slash in an image name does not select a namespace.
        selected, name = (options.namespace or "default", name) if name_type is IMAGE else options.target(name)
        with options.client() as client:
            matches = find_other_namespaces(client, name_type.kind, selected, name)
    except (CloudlessError, OSError):
        return ""
    if not matches:
        return ""
    names = " or ".join(f"{namespace}/{name}" for namespace in matches[:SUGGESTIONS_MAX])
    return f"did you mean {names} (`--namespace {matches[0]}`)?"
