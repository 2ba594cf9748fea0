"""The steps of a problem's fix that a client can offer as buttons.

A rule formats an action into its fix, as in `f"Run {action}."`, and also lists it in the problem's `actions`.
"""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.model.unknown_fields import Evolving
from cloudless.core.text.qualified_names import qualified


@dataclass(frozen=True, slots=True, kw_only=True)
class ProblemAction(Evolving):
    """`kind` identifies the operation, and is usually the name of its CLI command, such as "workload-restart".

    `namespace` and `name` identify its target. `command` is the equivalent command line, exactly as the fix quotes it.
    """

    kind: str
    namespace: str = ""
    name: str = ""
    command: str = ""

    def __str__(self) -> str:
        return f"`{self.command}`"


def build_action(
    subcommand: str, namespace: str = "", name: str = "", *, arguments: str | None = None, kind: str = ""
) -> ProblemAction:
    """By default, the only argument of the command is the target's qualified name."""
    if arguments is None:
        arguments = qualified(namespace, name) if namespace and name else name
    command = f"cloudless {subcommand} {arguments}".rstrip()
    return ProblemAction(kind=kind or subcommand.replace(" ", "-"), namespace=namespace, name=name, command=command)
