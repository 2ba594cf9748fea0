"""Give tasks their files and secrets, for one attempt at a time: in memory, or as variables.

::

                 secrets                       files, written in the manifest or stored
    processes    $CLOUDLESS_SECRETS/NAME       $CLOUDLESS_FILES/NAME
    containers   /run/secrets/NAME, or `path`  their own paths
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from pathlib import Path

from cloudless.adapters.host.memory_files import KINDS, find_memory_dir, remove_files
from cloudless.agent.state.secrets import SecretStore, refs_of
from cloudless.core.model import ConfigFile, ExecutorKind, SecretUse, TaskDesired, Volume
from cloudless.core.tasks.environment import (
    FILES_VARIABLE,
    SECRETS_IN_CONTAINERS,
    SECRETS_VARIABLE,
    fill_directories,
    fill_ports,
    inside_ports,
    port_variables,
)
from cloudless.core.tasks.file_permissions import RequestedPermissions
from cloudless.core.tasks.network_drives import LOCAL, adds_to
from cloudless.errors import Permanent
from cloudless.observability.secrets import keep_secret
from cloudless.ports import GivenFiles, StartRequest

WAIT_S = 5.0
"""A start waits so long for a coordinator to send a secret that is lacking before it says so."""


class TaskFiles:
    """What the tasks of one agent are given; secrets are in `store`. Without a `data_dir` they can be given nothing."""

    def __init__(self, store: SecretStore, data_dir: Path | None) -> None:
        self.store = store
        self._memory_dir = find_memory_dir(data_dir) if data_dir is not None else None

    @property
    def fault(self) -> str:
        """Why tasks cannot be given any here, "" if they can."""
        return "" if self._memory_dir is not None else "the agent may write to no file system in memory"

    async def obtain(self, desired: TaskDesired) -> None:
        """Return once all that the task names is here. Raises ExecutorAway if it does not come in time."""
        if refs_of(desired):
            await self.store.obtain(desired, WAIT_S)

    def add_to(self, request: StartRequest, desired: TaskDesired) -> StartRequest:
        """Return the request with what the task is given, as far as it is here. Raises Permanent."""
        spec = desired.spec
        if not spec.secrets and not spec.files:
            return request
        values = self.store.values_of(desired)
        uses = [use for use in spec.secrets if use.name in values]
        variables = {use.env: _to_text(use.name, values[use.name]) for use in uses if use.env}
        as_files = {use.file or f"@{index}": use for index, use in enumerate(uses) if use.file or use.path}
        secrets = {name: values[use.name] for name, use in as_files.items()}
        given: list[GivenFiles] = []
        env = dict(request.env)
        in_container = spec.executor is ExecutorKind.DOCKER
        if secrets:
            directory = self._get_directory("secrets", desired)
            env[SECRETS_VARIABLE] = SECRETS_IN_CONTAINERS if in_container else directory
            given.append(GivenFiles(directory, secrets, _find_targets(as_files), _find_permissions(as_files.items())))
        if spec.files:
            directory = self._get_directory("files", desired)
            if not in_container:
                env[FILES_VARIABLE] = directory
            names = [str(index) if in_container else file.path for index, file in enumerate(spec.files)]
            ports = port_variables(inside_ports(spec.ports, request.ports))
            configs = self.store.values_of(desired, configs=True)
            contents = (configs.get(file.config, b"") if file.config else file.content.encode() for file in spec.files)
            files = {name: _fill(content, ports, env) for name, content in zip(names, contents, strict=True)}
            targets = {name: file.path for name, file in zip(names, spec.files, strict=True)}
            given.append(GivenFiles(directory, files, targets, _find_permissions(zip(names, spec.files, strict=True))))
        volumes = tuple(add_options(volume, spec.secrets, values) for volume in request.spec.volumes)
        with_options = request.spec if volumes == request.spec.volumes else replace(request.spec, volumes=volumes)
        return replace(request, spec=with_options, env={**variables, **env}, given=tuple(given))

    async def clear(self, desired: TaskDesired) -> None:
        """Take the task's files out of memory, once its attempt has ended: the next one gets them anew."""
        if self._memory_dir is not None and (desired.spec.secrets or desired.spec.files):
            for what in ("secrets", "files"):
                await asyncio.to_thread(remove_files, Path(self._get_directory(what, desired)))

    async def sweep(self, may_run: Callable[[str], bool]) -> None:
        """Take away what tasks had that run no more: the agent may have been killed before it could."""
        for place in (self._memory_dir / kind for kind in KINDS) if self._memory_dir is not None else ():
            for directory in sorted(place.glob("*")):
                if not may_run(directory.name):
                    await asyncio.to_thread(remove_files, directory)

    def _get_directory(self, what: str, desired: TaskDesired) -> str:
        """Return where the node has the task's `secrets` or `files`. Raises Permanent if it can have none."""
        if self._memory_dir is None:
            raise Permanent(f"this node cannot give tasks {what}: {self.fault}")
        kind = "container" if desired.spec.executor is ExecutorKind.DOCKER else "process"
        return str(self._memory_dir / f"{kind}-{what}" / desired.id)


def _find_targets(uses: Mapping[str, SecretUse]) -> dict[str, str]:
    """Return where a container finds its secrets, by their names on the node.

    With a `path` each is mounted by itself: nothing could be mounted within the read-only directory of all.
    """
    if not any(use.path for use in uses.values()):
        return {"": SECRETS_IN_CONTAINERS}
    return {name: use.path or f"{SECRETS_IN_CONTAINERS}/{name}" for name, use in uses.items()}


def _find_permissions(entries: Iterable[tuple[str, SecretUse | ConfigFile]]) -> dict[str, RequestedPermissions]:
    """Return the permissions that the manifest sets, by the name of the file on the node."""
    requested = {name: RequestedPermissions(entry.mode, entry.uid, entry.gid) for name, entry in entries}
    return {name: permissions for name, permissions in requested.items() if permissions.is_set}


def add_options(volume: Volume, uses: Iterable[SecretUse], values: Mapping[str, bytes]) -> Volume:
    """Return a volume with what its driver gets from secrets: `name=value`, separated by commas or lines.

    Raises Permanent for anything else: a word like `bind` would mount a directory of the node.
    """
    options = dict(volume.driver_options)
    for use in uses:
        if not adds_to(use, volume) or use.name not in values:
            continue
        option, text = use.driver_option.partition(".")[2], _to_text(use.name, values[use.name])
        if volume.driver == LOCAL:
            words = [word.strip() for word in text.replace("\n", ",").split(",") if word.strip()]
            if not all(word.find("=") > 0 for word in words):
                message = f"secret {use.name} must have options of a mount, like username=db,password=x"
                raise Permanent(message, hint="a password there cannot have a comma")
            keep_secret(*(word.partition("=")[2] for word in words))
            text = ",".join((*filter(None, [options.get(option)]), *words))
        options[option] = text
    return replace(volume, driver_options=options)


def _fill(content: bytes, ports: Mapping[str, str], env: Mapping[str, str]) -> bytes:
    """Return a file with what stands for ports and directories in it; one that is not text stays as it is."""
    try:
        return fill_directories(fill_ports(content.decode(), ports), env).encode()
    except UnicodeDecodeError:
        return content


def _to_text(name: str, value: bytes) -> str:
    """Return a secret as a variable has it: without the end of its last line, as a shell would."""
    try:
        return value.decode().removesuffix("\n").removesuffix("\r")
    except UnicodeDecodeError as error:
        raise Permanent(f"secret {name} is not text, so it cannot be a variable or an option") from error
