"""What manifests name and the cluster has to have first: images, folders, secrets and configuration files.

Nothing here starts a rollout. The cluster itself compares a value with the one it has, so no digest of a secret is
written anywhere.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import click

from cloudless.cli.client.methods import LIST_CONFIGS, LIST_SECRETS, SET_CONFIG, SET_SECRET
from cloudless.cli.client.sync_client import Client
from cloudless.cli.compose import docker
from cloudless.cli.compose.deployed import list_volumes
from cloudless.cli.compose.identity.record import RECORD_CONFIG
from cloudless.cli.compose.origins import is_only_local
from cloudless.cli.operations.pushing import Pushed, list_pushed, push_folder, push_image
from cloudless.cli.output.progress import Progress
from cloudless.core.artifacts.names import normalise_image
from cloudless.core.compose.convert.values import Build, Content, Conversion, Folder, Needs
from cloudless.core.keys import Kind
from cloudless.core.model import ArtifactKind
from cloudless.core.secrets import LIMITS
from cloudless.errors import InvalidSpec, Problem
from cloudless.rpc.v1.secret_pb2 import (
    ListConfigsRequest,
    ListSecretsRequest,
    SetConfigRequest,
    SetConfigResponse,
    SetSecretRequest,
    SetSecretResponse,
)

Values = Mapping[tuple[Kind, str], bytes]


@dataclass(frozen=True, slots=True, kw_only=True)
class Stock:
    """The names of what a namespace has."""

    images: frozenset[str] = frozenset()
    folders: frozenset[str] = frozenset()
    secrets: frozenset[str] = frozenset()
    configs: frozenset[str] = frozenset()

    def has_image(self, image: str) -> bool:
        return normalise_image(image) in self.images

    def has_value(self, kind: Kind, name: str) -> bool:
        return name in (self.secrets if kind is Kind.SECRET else self.configs)


def observe_stock(client: Client, namespace: str) -> Stock:
    pushed = list_pushed(client, namespace)
    return Stock(
        images=frozenset(one.name for one in pushed if one.kind is ArtifactKind.IMAGE),
        folders=frozenset(one.name for one in pushed if one.kind is ArtifactKind.FOLDER),
        secrets=frozenset(one.name for one in list_stored(client, namespace, Kind.SECRET)),
        configs=frozenset(one.name for one in list_stored(client, namespace, Kind.CONFIG)),
    )


def list_contents(needs: Needs) -> Iterator[tuple[Kind, Content]]:
    yield from ((Kind.SECRET, one) for one in needs.secrets.values())
    yield from ((Kind.CONFIG, one) for one in needs.configs.values())


def list_lacking(conversion: Conversion, stock: Stock) -> Iterator[Problem]:
    """Yield the external secrets and configuration files that are not there."""
    for kind, content in list_contents(conversion.needs):
        if content.external and not stock.has_value(kind, content.name):
            cure = f"`cloudless {kind.value} set {content.name} -n {conversion.namespace} -f FILE`"
            yield Problem(f"{content.place}: {kind.value} {content.name}", f"is external and not set yet: {cure}")


def read_values(needs: Needs) -> Values:
    """Return what is to be stored. Raises InvalidSpec for what cannot be."""
    values: dict[tuple[Kind, str], bytes] = {}
    problems = []
    for kind, content in list_contents(needs):
        try:
            if not content.external:
                values[kind, content.name] = _read_value(content, LIMITS[kind].value_bytes_max)
        except (OSError, ValueError) as error:
            problems.append(Problem(f"{content.place}: {kind.value} {content.name}", str(error)))
    if problems:
        raise InvalidSpec(problems)
    return values


def store_values(client: Client, namespace: str, values: Values, stock: Stock) -> None:
    for (kind, name), value in values.items():
        fields: dict[str, Any] = {"namespace": namespace, "name": name, "value": value, "no_rollout": True}
        response: SetSecretResponse | SetConfigResponse
        if kind is Kind.SECRET:
            response = client.call(SET_SECRET, SetSecretRequest(**fields))
        else:
            response = client.call(SET_CONFIG, SetConfigRequest(**fields))
        if response.created:
            result = f"replaced (version {response.version})" if stock.has_value(kind, name) else "stored"
            click.echo(f"{kind.value} {name} {result}", err=True)


def list_outdated(client: Client, namespace: str, values: Values) -> set[str]:
    """Return the workloads whose tasks get an older version of one of these values than the newest."""
    kinds = {kind for kind, _ in values}
    stored = (one for kind in kinds for one in list_stored(client, namespace, kind) if (kind, one.name) in values)
    return {user.workload for one in stored for user in one.used_by if user.version != one.version}


def push_folders(client: Client, namespace: str, folders: Iterable[Folder], stock: Stock) -> None:
    for folder in folders:
        if is_held_back(client, namespace, folder):
            click.echo(f"warning: {folder.path} has what you may not read, so none of its changes are sent", err=True)
            folder = replace(folder, missing=True)
        if not (folder.missing and folder.name in stock.folders):
            with Progress().step(f"push {folder.path}") as detail:
                path = None if folder.missing else Path(folder.path)
                pushed = push_folder(client, namespace, folder.name, path, detail)
            _tell_remarks(pushed)


def is_held_back(client: Client, namespace: str, folder: Folder) -> bool:
    """Return whether a folder cannot be read in whole, and its volume does without it."""
    return is_closed(folder) and folder.name in list_volumes(client, namespace)


def is_closed(folder: Folder) -> bool:
    """Return whether a directory has something that this user may not read."""
    if folder.missing or folder.is_file:
        return False
    errors: list[OSError] = []
    found = (os.path.join(top, name) for top, _, names in os.walk(folder.path, onerror=errors.append) for name in names)
    closed = (one for one in found if not os.access(one, os.R_OK) and not os.path.islink(one))
    return any(closed) or any(isinstance(one, PermissionError) for one in errors)


def build_images(builds: Iterable[Build], variables: Mapping[str, str], options: Sequence[str] = ()) -> list[str]:
    """Build one after the other, and return the images. `options` go to `docker build`."""
    distinct = {(one.arguments, one.dockerfile): one for one in builds}.values()
    for build in distinct:
        click.echo(f"building {build.service}", err=True)
        *own, dashes, context = build.arguments
        docker.build(build.service, (*own, *options, dashes, context), build.dockerfile, variables)
    return list(dict.fromkeys(one.image for one in distinct))


def list_local_images(conversion: Conversion) -> list[str]:
    """Return the images that no service builds and that this machine has, but not from a registry."""
    built = {one.image for one in conversion.needs.builds.values()}
    return [image for image in _list_unpulled(conversion) if image not in built and is_only_local(image)]


def tell_shadowed(conversion: Conversion, stock: Stock, supplied: Collection[str]) -> None:
    """Name the images that come from an earlier push, though the files no longer build them."""
    own = {*supplied, *(one.image for one in conversion.needs.builds.values())}
    for image in _list_unpulled(conversion):
        if image not in own and stock.has_image(image):
            cure = "`pull_policy: always` takes the registry's"
            click.echo(f"note: image {image} is the one that was pushed to the cluster; {cure}", err=True)


def push_images(client: Client, namespace: str, images: Iterable[str]) -> None:
    for image in images:
        with Progress().step(f"push {image}") as detail:
            pushed = push_image(client, namespace, image, detail)
        _tell_remarks(pushed)


def _list_unpulled(conversion: Conversion) -> list[str]:
    specs = (one["spec"] for one in conversion.manifests.values())
    return list(dict.fromkeys(one["image"] for one in specs if one.get("imagePullPolicy") != "ALWAYS"))


def _tell_remarks(pushed: Pushed) -> None:
    for remark in filter(None, (pushed.warning, *pushed.left_out)):
        click.echo(f"warning: {remark}", err=True)


def _read_value(content: Content, bytes_max: int) -> bytes:
    if content.name == RECORD_CONFIG:
        raise ValueError("has a name that is reserved for the project record: rename it")
    value = content.text.encode(errors="surrogateescape")
    if content.file:
        with open(content.file, "rb") as file:
            value = file.read(bytes_max + 1)
    if not 0 < len(value) <= bytes_max:
        fault = f"has more than {bytes_max // 1024} KiB" if value else "is empty"
        raise ValueError(f"{fault}, which the cluster does not store: change it, or mount a file as a volume")
    return value


def list_stored(client: Client, namespace: str, kind: Kind) -> Sequence[Any]:
    if kind is Kind.SECRET:
        return client.call(LIST_SECRETS, ListSecretsRequest(namespace=namespace)).secrets
    return client.call(LIST_CONFIGS, ListConfigsRequest(namespace=namespace)).configs
