"""Make one document of a project's files, with all that they extend and include.

Each file is filled in and written long by itself, where it is known which directory its paths begin at. Then it is laid
over those before it.
"""

from __future__ import annotations

from posixpath import dirname

from cloudless.core.compose.project import KeyPath, Place
from cloudless.core.compose.resolve.defaults import complete_in_scope
from cloudless.core.compose.resolve.discovery import Scope, add_env_files, find_dotenv
from cloudless.core.compose.resolve.extending import CHAIN_LENGTH_MAX, Extender, locate_file
from cloudless.core.compose.resolve.interpolation import interpolate
from cloudless.core.compose.resolve.merging import merge, settle
from cloudless.core.compose.resolve.schema import FILE
from cloudless.core.compose.resolve.shapes import Context
from cloudless.core.compose.resolve.sources import Sources
from cloudless.core.compose.resolve.tree import Node

INCLUDES_MAX = 1000
_VERSION_1 = (
    "is a service outside `services:`, as in Compose's first format, which Docker reads no more either: "
    "put the services under `services:`"
)


class Assembler:
    """`lent`: variables of included projects that their secrets and configs are made of."""

    def __init__(self, sources: Sources) -> None:
        self.lent: dict[str, str] = {}
        self._sources = sources
        self._findings = sources.findings
        self._includes = 0

    def assemble(self, scope: Scope, includers: tuple[str, ...] = ()) -> Node:
        whole = Node({})
        for file in scope.files:
            for written in self._sources.read_documents(file, ("include",)) or ():
                if self._is_compose(written):
                    whole = settle(merge(whole, self._read(written, file.value, scope, (*includers, file.value))))
        return complete_in_scope(whole, scope)

    def _is_compose(self, written: Node) -> bool:
        start = Place(written.place.file, 0)
        old = [key for key, one in written.entries.items() if isinstance(one["image"].value or one["build"].value, str)]
        if not isinstance(written.value, dict):
            self._findings.refuse(start, (), "is no Compose file: that is a mapping with the key `services:`")
        elif "services" in written:
            return True
        elif "apiVersion" in written and "kind" in written:
            self._findings.refuse(start, (), "is a manifest and no Compose file: use `cloudless apply -f`")
        elif old := [key for key in old if not key.startswith("x-")]:
            self._findings.refuse(written[old[0]].place, (old[0],), _VERSION_1)
        else:
            return True
        return False

    def _read(self, written: Node, file: str, scope: Scope, includers: tuple[str, ...]) -> Node:
        filled = interpolate(written, scope.variables, self._findings)
        own = filled.without(*(key for key in filled.entries if key.startswith("x-")))
        document = self._open(scope.directory).read(FILE, own)
        if services := document["services"].entries:
            extender = Extender(self._sources, scope, file, document["services"])
            document = document.put("services", document["services"].having({n: extender.extend(n) for n in services}))
        included = Node({})
        for index, entry in enumerate(document["include"].items):
            included = settle(merge(included, self._include(entry, ("include", index), scope, includers)))
        return merge(included, document.without("include"))

    def _include(self, entry: Node, key: KeyPath, scope: Scope, includers: tuple[str, ...]) -> Node:
        """Return the services and resources of another project."""
        files = [locate_file(one, key, self._open(scope.directory)) for one in entry["path"].items]
        self._includes += 1
        if not files or not all(file.value for file in files):
            return Node({})
        if again := [file for file in files if file.value in includers]:
            self._findings.refuse(entry.place, key, f"names {again[0].written}, which includes this file: drop one")
            return Node({})
        if len(includers) > CHAIN_LENGTH_MAX or self._includes > INCLUDES_MAX:
            words = f"is beyond {CHAIN_LENGTH_MAX} levels or {INCLUDES_MAX} included files: include fewer"
            self._findings.refuse(entry.place, key, words)
            return Node({})
        directory = entry["project_directory"].value or dirname(files[0].value)
        env_files = [one for one in entry["env_file"].items if one.value] or find_dotenv(directory, self._sources)
        variables = add_env_files(scope.variables, env_files, self._sources)
        project = self.assemble(Scope(files, directory, variables), includers)
        named = (one["environment"].value for kind in ("secrets", "configs") for one in project[kind].entries.values())
        self.lent.update({name: variables[name] for name in named if name in variables})
        return project.without("name", "version")

    def _open(self, directory: str) -> Context:
        return Context(self._findings, directory, self._sources.machine.home)
