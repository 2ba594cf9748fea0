"""A project as manifests: which services are meant, what is refused, and what a person is told of the rest."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

import click

from cloudless.adapters.yaml_documents import dump_yaml
from cloudless.cli.compose.deployed import NAME_ANNOTATION, in_start_order
from cloudless.core.compose.convert.conversion import convert_project
from cloudless.core.compose.convert.ledger import Fate, Verdict
from cloudless.core.compose.convert.values import Conversion, Facts, Needs
from cloudless.core.compose.project import Project, format_path
from cloudless.errors import InvalidSpec, NotFound, Problem

Manifest = dict[str, Any]
PLACES_MAX = 3
PORT_CURE = "`--port FROM=TO` publishes a port under another number; cloudless itself has 3000, 8080, 8090 and 9090"


def convert(project: Project, facts: Facts) -> Conversion:
    """Return what a project comes to; each manifest names the project."""
    conversion = convert_project(project, facts)
    for manifest in conversion.manifests.values():
        manifest["metadata"]["annotations"][NAME_ANNOTATION] = project.name
    return conversion


def narrow(conversion: Conversion, services: Sequence[str], *, with_awaited: bool = True) -> Conversion:
    """Return the part that the named services need, all if none is named; each comes after those it depends on.

    Raises NotFound.
    """
    manifests = conversion.manifests
    if unknown := [one for one in services if one not in manifests]:
        raise NotFound(f"the project starts no service {', '.join(unknown)}", hint=f"it has: {', '.join(manifests)}")
    by_name = {one["metadata"]["name"]: service for service, one in manifests.items()}
    awaited = {
        service: [by_name[name] for name in list_awaited(one) if name in by_name] for service, one in manifests.items()
    }
    order, wanted = in_start_order(awaited), set(services or manifests)
    for service in reversed(order):
        if with_awaited and service in wanted:
            wanted.update(awaited[service])
    chosen = {service: manifests[service] for service in order if service in wanted}
    left_out = {("services", service) for service in manifests if service not in wanted}
    verdicts = tuple(one for one in conversion.verdicts if one.path[:2] not in left_out)
    return replace(conversion, manifests=chosen, needs=_narrow_needs(conversion.needs, chosen), verdicts=verdicts)


def require_accepted(conversion: Conversion) -> None:
    """Raise InvalidSpec with all lines that are refused."""
    if refused := conversion.refused:
        example = format_path(refused[0].path).removeprefix("services.")
        cure = f"change these lines, or leave one out on purpose by `--ignore KEY`, as in `--ignore '{example}'`"
        raise InvalidSpec([Problem(name_line(one), one.words) for one in refused], hint=cure)


def tell_differences(conversion: Conversion) -> None:
    """Say on stderr what works otherwise than in Compose, or is left out. Lines with the same words share one."""
    alike: dict[str, list[Verdict]] = {}
    for verdict in conversion.having(Fate.DIFFERS, Fate.IGNORED):
        alike.setdefault(verdict.words, []).append(verdict)
    for words, (first, *others) in alike.items():
        more = f" and {len(others) - PLACES_MAX} more" if len(others) > PLACES_MAX else ""
        also = f" (also {', '.join(str(one.place) for one in others[:PLACES_MAX])}{more})" if others else ""
        click.echo(f"note: {name_line(first)}: {words}{also}", err=True)
    for warning in conversion.warnings:
        click.echo(f"warning: {warning}", err=True)


def name_line(verdict: Verdict) -> str:
    return f"{verdict.place}: {format_path(verdict.path)}"


def write_manifests(manifests: Iterable[Manifest]) -> str:
    return "---\n".join(dump_yaml(copy_manifest(one)) for one in manifests)


def copy_manifest(manifest: Manifest) -> Manifest:
    """Return a copy in which no two parts are the same object: YAML would write those as aliases."""
    return json.loads(json.dumps(manifest))


def list_values(manifests: Iterable[Manifest], field: str, key: str) -> list[str]:
    """Return `key` of the items of a list in `spec`, each once: all `claim`s of `volumes`."""
    items = (item for one in manifests for item in one["spec"].get(field) or ())
    return list(dict.fromkeys(item[key] for item in items if isinstance(item, dict) and item.get(key)))


def list_awaited(manifest: Manifest) -> Iterator[str]:
    for one in manifest["spec"].get("after") or ():
        yield str(one.get("workload") if isinstance(one, dict) else one)


def _narrow_needs(needs: Needs, manifests: Mapping[str, Manifest]) -> Needs:
    """`volumes` stay whole: a project moves in at once."""
    chosen = list(manifests.values())
    images = [one["spec"].get("image") for one in chosen]
    folders, configs = list_values(chosen, "volumes", "folder"), list_values(chosen, "files", "config")
    secrets = list_values(chosen, "secrets", "name") + list_values(chosen, "ingress", "basicAuth")
    builders = (*manifests, *(service for service, one in needs.builds.items() if one.image in images))
    return replace(
        needs,
        builds={service: needs.builds[service] for service in builders if service in needs.builds},
        folders={name: one for name, one in needs.folders.items() if name in folders},
        secrets={name: one for name, one in needs.secrets.items() if name in secrets},
        configs={name: one for name, one in needs.configs.items() if name in configs},
    )
