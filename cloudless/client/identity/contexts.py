"""Store CLI contexts on disk.

A context holds a cluster's addresses and the user's identity, so that commands do not need them as flags.

    <config>/contexts.json                     all contexts, and the name of the current context
    <config>/contexts/<name>/identity.pem …    the user's key and certificate for that cluster
    <config>/coordinators/<name>.json          the coordinator addresses that the cluster reported

`<config>` is CLOUDLESS_CONFIG, or else `cloudless` under XDG_CONFIG_HOME or ~/.config. A command uses the context named
by `--context` or CLOUDLESS_CONTEXT, or else the current context. Addresses on the command line override the context's.
Loading contexts reads one small file and imports no third-party library.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any

from cloudless.adapters.host.durable_files import write_durably
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.errors import BadCredentials, FieldViolation, InvalidSpec, NotFound

_FORMAT = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class Context:
    """The connection settings for one user in one cluster.

    `join_addresses` are the enrollment addresses, which do not require an identity. If it is empty, they are derived
    from the coordinator addresses.
    """

    name: str
    coordinators: tuple[str, ...]
    join_addresses: tuple[str, ...] = ()
    namespace: str = ""
    cluster_id: str = ""
    person: str = ""


@dataclass(frozen=True, slots=True)
class ContextConfig:
    """All saved contexts. `current` is the name of the current context, or "" if none is selected."""

    contexts: Mapping[str, Context] = field(default_factory=dict)
    current: str = ""

    def get(self, name: str) -> Context:
        """Look up a saved CLI context by name. Raises NotFound."""
        if name not in self.contexts:
            names = ", ".join(sorted(self.contexts)) or "none"
            raise NotFound(
                f"context {name} does not exist",
                hint=f"available contexts: {names}; create a context with `cloudless login`",
            )
        return self.contexts[name]

    def with_context(self, context: Context, *, current: bool) -> ContextConfig:
        return ContextConfig({**self.contexts, context.name: context}, context.name if current else self.current)

    def without(self, name: str) -> ContextConfig:
        remaining = {key: context for key, context in self.contexts.items() if key != name}
        return ContextConfig(remaining, "" if self.current == name else self.current)

    def use(self, name: str) -> ContextConfig:
        return replace(self, current=self.get(name).name)


class ContextFile:
    """Loads and saves contexts in the configuration directory."""

    def __init__(self, path: Path | None = None) -> None:
        self.path = path or config_dir(os.environ)
        self._file = self.path / "contexts.json"

    def identity_path(self, name: str) -> Path:
        return self.path / "contexts" / name

    def coordinator_cache_file(self, name: str) -> Path:
        """Return the cache file for a context's coordinator addresses. See `identity.coordinator_cache`."""
        return self.path / "coordinators" / f"{name}.json"

    def share_identity(self, name: str, directory: Path) -> None:
        """Replace a context's credentials directory with a symlink to `directory`.

        `directory` is part of a dev cluster's state directory.
        """
        import shutil

        path = self.identity_path(name)
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        if path.is_symlink():
            path.unlink()
        elif path.exists():
            shutil.rmtree(path)
        path.symlink_to(directory.resolve())

    def load(self) -> ContextConfig:
        """Read the saved CLI contexts from the contexts file. Raises BadCredentials if the file cannot be read."""
        try:
            plain = json.loads(self._file.read_bytes())  # bytes, so that a BOM added by an editor is accepted
            if plain["format"] != _FORMAT:
                raise BadCredentials(
                    f"the contexts file {self._file} has format version {plain['format']}, which this version of "
                    "cloudless does not support"
                )
            contexts = {name: _read(name, fields) for name, fields in plain["contexts"].items()}
            current = plain["current"] if plain["current"] in contexts else ""
            return ContextConfig(contexts, current)
        except FileNotFoundError:
            return ContextConfig()
        except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
            raise BadCredentials(
                f"cannot read {self._file}: {error}", hint="repair or delete the file, then run `cloudless login` again"
            ) from error

    def save(self, config: ContextConfig) -> None:
        """Atomically replace the contexts file."""
        self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
        contexts = {}
        for name, context in sorted(config.contexts.items()):
            contexts[name] = {key: value for key, value in asdict(context).items() if key != "name" and value}
        plain = {"format": _FORMAT, "current": config.current, "contexts": contexts}
        write_durably(self._file, json.dumps(plain, indent=1) + "\n")

    def remove(self, name: str) -> None:
        """Remove a context and its private key. Raises NotFound."""
        import shutil

        config = self.load()
        config.get(name)
        path = self.identity_path(name)
        if path.is_symlink():
            path.unlink()  # remove only the link, not the shared identity
        shutil.rmtree(path, ignore_errors=True)
        self.coordinator_cache_file(name).unlink(missing_ok=True)
        self.save(config.without(name))


def config_dir(environ: Mapping[str, str]) -> Path:
    if environ.get("CLOUDLESS_CONFIG"):
        return Path(environ["CLOUDLESS_CONFIG"])
    base = environ.get("XDG_CONFIG_HOME")
    return (Path(base) if base else Path.home() / ".config") / "cloudless"


def check_name(name: str) -> str:
    """Validate a context name and return it. Raises InvalidSpec."""
    if not NAME_PATTERN.fullmatch(name):
        raise InvalidSpec([FieldViolation("context", "must be 1 to 63 characters from a-z, 0-9, '-' and '.'")])
    return name


def _read(name: str, fields: Mapping[str, Any]) -> Context:
    def texts(key: str) -> tuple[str, ...]:
        return tuple(str(text) for text in fields.get(key, ()))

    return Context(
        name=check_name(name),
        coordinators=texts("coordinators"),
        join_addresses=texts("join_addresses"),
        namespace=str(fields.get("namespace", "")),
        cluster_id=str(fields.get("cluster_id", "")),
        person=str(fields.get("person", "")),
    )
