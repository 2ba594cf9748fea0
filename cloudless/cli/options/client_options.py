"""Hold the values of the global command-line options. `client.connection` turns them into an API client."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from cloudless.client.connection import ConnectionSettings
from cloudless.client.identity.namespace_source import NamespaceSource
from cloudless.errors import FieldViolation, InvalidSpec

if TYPE_CHECKING:
    from cloudless.rpc.v1.common_pb2 import ReadOptions


@dataclass(kw_only=True)
class Options(ConnectionSettings):
    """The values of the global options for one CLI invocation. `owns_process` is false if a program embeds it."""

    output: str = "table"
    consistency: str = ""
    max_staleness_s: float = 0.0
    namespace_source: NamespaceSource = NamespaceSource.CONTEXT
    color: bool = True
    verbose: bool = False
    owns_process: bool = False

    @property
    def namespace_option(self) -> str:
        """The value of the `-n` option, or "" if the option was not used.

        A namespace from the environment or the context does not count.
        """
        return self.namespace if self.namespace_source is NamespaceSource.OPTION else ""

    def read(self) -> ReadOptions:
        """Return the `ReadOptions` that request the selected read consistency level.

        If no level is selected, the coordinator uses its default, which is linearizable.
        """
        from cloudless.rpc.v1 import common_pb2 as pb

        chosen = {"linearizable": pb.CONSISTENCY_LINEARIZABLE, "stale": pb.CONSISTENCY_STALE}
        if self.consistency == "bounded":
            return pb.ReadOptions(consistency=pb.CONSISTENCY_BOUNDED, max_staleness_s=self.max_staleness_s)
        return pb.ReadOptions(consistency=chosen.get(self.consistency, pb.CONSISTENCY_UNSPECIFIED))

    def target(self, name: str) -> tuple[str, str]:
        """Split an argument of the form `name` or `namespace/name` into a namespace and a name.

        An explicit namespace overrides the environment and the context. Raises InvalidSpec if it conflicts with `-n`.
        """
        head, slash, tail = name.rpartition("/")
        if slash and self.namespace_option not in ("", head):
            problem = FieldViolation(
                name, f"this name refers to namespace {head}, but --namespace selects namespace {self.namespace}"
            )
            raise InvalidSpec(
                [problem], hint=f"omit --namespace, or specify the name without a namespace prefix: {tail}"
            )
        return (head, tail) if slash else (self.namespace or "default", name)
