"""What becomes of a workload's fields that an earlier release does not know.

They are stored only from the feature level on that brought them. Whatever the manifest asks for keeps the task away
from older agents, with the reason; only what every new workload has by default is left out there, and the doctor says
so. A field, or a member of an enumeration, that no release has stored yet is new, and has to be decided on here.
"""

from __future__ import annotations

import collections.abc
import contextlib
import dataclasses
import re
import types
import typing
from collections.abc import Iterator
from enum import Enum
from typing import Any

import pytest

from cloudless.core.manifest.defaults import complete_spec
from cloudless.core.model import (
    ConfigFile,
    ExecutorKind,
    Port,
    Resources,
    SecurityContext,
    ServicePort,
    ServiceSpec,
    TaskSpec,
    Volume,
    WorkloadSpec,
)
from cloudless.core.monitoring.doctor.agent_rules import DEFAULTS_BY_LEVEL, find_unsupported_defaults
from cloudless.core.scheduling.required_features import needed_features
from cloudless.core.text.field_reader import to_snake
from cloudless.core.versions import has_reached, level_of
from cloudless.errors import InvalidSpec
from tests.simulation.known_fields import list_paths, read_known

ABILITIES = {
    "0.1.0": "limit-cpu limit-memory limit-pids run-as-user mounts",
    "0.2.0": "secrets files keep-volumes fields-of-0.2",
    "0.3.0": "configs service-map fields-of-0.3 give-gpus give-containers-gpus move-volumes",
    "0.4.0": "fields-of-0.4 retain-deleted-volumes",
    "0.5.0": "",
    "0.6.0": "fields-of-0.6",
    "0.7.0": "fields-of-0.7",
    "0.8.0": "fields-of-0.8",
    "0.9.0": "fields-of-0.9",
    "0.10.0": "fields-of-0.10 protect-volumes",
    "0.11.0": "fields-of-0.11",
    "0.12.0": "fields-of-0.12",
    "0.13.0": "fields-of-0.13",
    "0.14.0": "fields-of-0.14",
}
"""By release: the features that its agents name, beside those that earlier ones do."""

_DRIVEN = Volume(name="data", mount_path="/data", driver="local", driver_options={"o": "addr=10.0.0.9"})
_STORED = ConfigFile(path="app.conf", config="app.conf", version=7, version_id="x")
_SERVED = {"ports": (Port(name="x"),)}
_NUMBERED = _SERVED | {"service": ServiceSpec(ports=(ServicePort(name="x", port=7),))}
ALONG: dict[str, dict[str, Any]] = {
    "volumes.shared": {"volumes": (Volume(name="data", mount_path="/data", persistent=True, shared=True),)},
    "gives_gpus": {"requests": Resources(gpus=1)},
    "volumes.driver_options": {"volumes": (_DRIVEN,)},
    "secrets.driver_option": {"volumes": (_DRIVEN,)},
    "files.version": {"files": (_STORED,)},
    "files.version_id": {"files": (_STORED,)},
    "service.ports": _NUMBERED,
    "service.ports.name": _NUMBERED,
    "service.ports.port": _SERVED,
    "service.ports.published": _SERVED,
    "service.ports.published_address": _SERVED,
}
"""What else of the task is set wherever that field is."""


def able(release: str) -> set[str]:
    """Return the features that an agent of the release may have."""
    before = [words for one, words in ABILITIES.items() if has_reached(level_of(release), level_of(one))]
    return set(" ".join(before).split())


def is_known(path: str, release: str) -> bool:
    known = read_known(level_of(release))
    field, _, member = path.partition("=")
    return f"WorkloadRecord.spec.{field}" in known and (not member or member in known)


def parts_of(hint: Any) -> list[type[Any]]:
    """Return the classes that a field's type is made of."""
    nested = [part for inner in typing.get_args(hint) for part in parts_of(inner)]
    return [*([hint] if isinstance(hint, type) else []), *nested]


def samples(owner: type[Any], at: str = "") -> Iterator[tuple[str, Any]]:
    """Yield for each field, and each value of an enumeration, its path and an `owner` in which it alone is set."""
    for name, hint in typing.get_type_hints(owner).items():
        if name == "unknown_fields":
            continue
        path = f"{at}{name}"
        yield path, build(owner, name, value_of(hint))
        for part in parts_of(hint):
            inner: Iterator[tuple[str, Any]] = iter(())
            if dataclasses.is_dataclass(part):
                inner = samples(part, f"{path}.")
            elif issubclass(part, Enum):
                wire = re.sub(r"(?<!^)(?=[A-Z])", "_", part.__name__).upper()
                inner = ((f"{path}={wire}_{member.name}", member) for member in part)
            yield from ((below, build(owner, name, wrap(hint, value))) for below, value in inner)


def build(owner: type[Any], name: str, value: Any) -> Any:
    """Return an `owner` with that field, and with what it cannot be without."""
    hints = typing.get_type_hints(owner)
    needed = {
        field.name: value_of(hints[field.name])
        for field in dataclasses.fields(owner)
        if field.default is field.default_factory is dataclasses.MISSING
    }
    return owner(**{**needed, name: value})


def wrap(hint: Any, value: Any) -> Any:
    """Return `value` in what a field of that type holds it in."""
    origin = typing.get_origin(hint)
    if origin is tuple:
        return (value,)
    return {"x": value} if origin in (dict, collections.abc.Mapping) else value


def value_of(hint: Any) -> Any:
    """Return a value that is no default."""
    if isinstance(hint, types.UnionType):
        hint = typing.get_args(hint)[0]
    if typing.get_origin(hint) is not None:
        return wrap(hint, value_of(next(arg for arg in reversed(typing.get_args(hint)) if arg is not ...)))
    if dataclasses.is_dataclass(hint):
        return next(value for _, value in samples(hint))
    if issubclass(hint, Enum):
        return next(iter(hint))
    return {bool: True, int: 7, float: 7.5, str: "x", bytes: b"x"}[hint]


UNDECLARED = {
    # The coordinator sets these fields from level 0.12, and sends older agents the digest as part of the image name.
    "registry_digest",
    "pre_deploy.registry_digest",
    # The parser accepts these fields only in a readiness probe.
    *(f"liveness_probe.{name}" for name in ("start_period_s", "prefers_image", "required_ports")),
}
ATTRIBUTES = {"startPeriod": "start_period_s", "preferImage": "prefers_image"}
FIELDS = {
    path: dataclasses.replace(spec, **ALONG.get(path, {}))
    for path, spec in samples(WorkloadSpec)
    if path not in UNDECLARED
}
OF_TASKS = {field.name for field in dataclasses.fields(TaskSpec)}


def left_out_by(release: str) -> set[str]:
    """Return the paths, of a `TaskSpec`, of the defaults that such an agent leaves out."""
    paths = (path.split(".") for path in find_unsupported_defaults(release, "9.9"))
    return {".".join(ATTRIBUTES.get(name, to_snake(name)) for name in path) for path in paths}


@pytest.mark.parametrize("release", ABILITIES)
def test_a_field_unknown_to_an_earlier_agent_blocks_placement_or_is_reported_by_the_doctor(release: str) -> None:
    left_out = left_out_by(release)
    for path, spec in FIELDS.items():
        field = path.partition("=")[0]
        if is_known(path, release) or field in left_out or field.partition(".")[0] not in OF_TASKS:
            continue
        for executor in ExecutorKind:
            needs = set(needed_features(dataclasses.replace(spec, executor=executor)))
            assert needs - able(release), f"an agent of {release} would run a {executor.value} and overlook {path}"


@pytest.mark.parametrize("release", ABILITIES)
def test_what_an_earlier_release_does_not_know_is_not_stored_until_the_feature_level_is_beyond_it(release: str) -> None:
    for path, spec in FIELDS.items():
        if is_known(path, release) or spec == WorkloadSpec():
            continue
        written = dataclasses.replace(spec, gives_gpus=False)  # no manifest says that
        with contextlib.suppress(InvalidSpec):
            stored = complete_spec(written, (), None, level_of(release)).spec
            assert f"WorkloadSpec.{path.partition('=')[0]}" not in list_paths(stored), "neither refused nor left out"


def test_a_container_that_must_not_run_as_root_is_kept_away_because_that_is_no_default() -> None:
    spec = TaskSpec(executor=ExecutorKind.DOCKER, security_context=SecurityContext(run_as_non_root=True))
    assert set(needed_features(spec)) - able("0.1.0")


def test_an_agent_knows_the_defaults_of_its_own_release_and_of_those_before() -> None:
    for brought, paths in DEFAULTS_BY_LEVEL.items():
        assert set(paths) <= set(find_unsupported_defaults("0.1.0", brought))
        assert not set(paths) & set(find_unsupported_defaults(f"{brought}.0", brought))
        assert not list(find_unsupported_defaults("0.1.0", level_of("0.1.0"))), "before that level nobody has them"
    assert not list(find_unsupported_defaults("unknown", "9.9"))
