"""A project is resolved as Docker's own `docker compose config` resolves it, but for what is listed here.

Left out of the comparison, on both sides:

- false, 0, null and empty values outside of variables and labels. Compose prints some (`command: null`, `ipam: {}`) and
  omits others (`privileged: false`); we keep what was written, so that each line gets a verdict.
- volumes, secrets and configs that no service uses, and `version`: we keep them, for the same reason.
- `x-` keys: Compose's JSON has those at the top only, we have those below only.
- `create_host_path: true`, which Compose leaves out as the default.
- `label_file`: Compose keeps it beside the labels that it gave.
- the order of `extra_hosts`, which Compose sorts; and `$`, which it doubles.

Read otherwise: a volume whose name is one letter, which Compose takes for a drive of Windows (see the last test).
We also take some that Compose refuses, where the meaning is plain: a key or `version` that is a number, an item given
twice. Unknown keys are left for the conversion to refuse.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from cloudless.errors import InvalidSpec
from tests.architecture.tree import ROOT
from tests.compose_projects import HOME, load_in, write_project
from tests.processes.compose_config_fixtures import compose as compose
from tests.tricky_compose_projects import REFUSED, TRICKY
from tests.waiting import DEADLINE_S

SHARED = Path(os.environ.get("COMPOSE_FILES") or ROOT.parent / "shared" / "compose-files")
OPTIONS = {"files": "-f", "env_files": "--env-file", "profiles": "--profile"}
VERBATIM = (
    "environment",
    "labels",
    "args",
    "annotations",
    "sysctls",
    "options",
    "driver_opts",
    "command",
    "entrypoint",
)


def run_config(compose, directory, env=None, name="", **options):
    words = [word for key, option in OPTIONS.items() for one in options.get(key, ()) for word in (option, one)]
    words += ["-p", name] if name else []
    words += ["--project-directory", options["project"]] if "project" in options else []
    plugins = os.environ.get("DOCKER_CONFIG") or os.path.expanduser("~/.docker")
    return subprocess.run(
        [*compose, *words, "config", "--format", "json"],
        cwd=directory,
        env={"HOME": HOME, "DOCKER_CONFIG": plugins, **(env or {})},
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
        check=False,
    )


def assert_same(compose, directory, project=None, **options):
    done = run_config(compose, directory, **options, **({"project": project} if project else {}))
    assert done.returncode == 0, done.stderr
    theirs = json.loads(done.stdout.replace("$$", "$"))
    with_directory = {"directory": project} if project else {}
    ours = dict(load_in(directory, **options, **with_directory).document)
    for kind in ("volumes", "secrets", "configs"):
        ours[kind] = {name: one for name, one in ours.get(kind, {}).items() if name in theirs.get(kind, {})}
    assert _comparable(ours) == _comparable(theirs)


def _comparable(value, key=""):
    if key in VERBATIM:
        return value
    if isinstance(value, list):
        return sorted(value) if key == "extra_hosts" else [_comparable(one) for one in value]
    if not isinstance(value, dict):
        return value
    inner = {name: _comparable(one, name) for name, one in value.items()}
    if key == "bind":
        return {**inner, "create_host_path": inner.get("create_host_path", True)}
    if key == "networks":
        return {name: one or None for name, one in inner.items()}
    return {
        name: one
        for name, one in inner.items()
        if (one or (name in ("command", "entrypoint") and one == []))
        and not name.startswith("x-")
        and name not in ("version", "label_file")
    }


@pytest.mark.parametrize("file", sorted(SHARED.glob("*.yaml")), ids=lambda file: file.stem)
def test_a_public_file_is_resolved_as_by_docker(compose, tmp_path, file):
    shutil.copy(file, tmp_path / "compose.yaml")
    assert_same(compose, tmp_path, env={"PLEX_MEDIA_PATH": "/media", "TIMEZONE": "UTC"})


@pytest.mark.parametrize("name", TRICKY)
def test_a_tricky_project_is_resolved_as_by_docker(compose, tmp_path, name):
    assert_same(compose, write_project(tmp_path / "My.Shop_1", TRICKY[name]))


@pytest.mark.parametrize(
    ("within", "options"),
    [
        (".", {}),
        ("sub/deep", {}),
        (".", {"name": "given", "profiles": ["p"], "env": {"A": "environment", "COMPOSE_PROFILES": "q"}}),
        (".", {"profiles": ["*"], "env": {"COMPOSE_DISABLE_ENV_FILE": "1"}}),
        (".", {"files": ["sub/more.yaml", "compose.yaml"]}),
        ("sub", {"files": ["../compose.yaml", "more.yaml"], "env_files": ["one.env", "two.env"]}),
        (".", {"files": ["compose.yaml"], "project": "sub"}),
        (".", {"project": "sub/deep"}),
        (".", {"env": {"COMPOSE_ENV_FILES": "sub/one.env,sub/two.env", "COMPOSE_PROJECT_NAME": "by-variable"}}),
        (".", {"env": {"COMPOSE_FILE": "compose.yaml;sub/more.yaml", "COMPOSE_PATH_SEPARATOR": ";"}}),
    ],
    ids=str,
)
def test_options_and_variables_choose_what_they_do_in_docker(compose, tmp_path, within, options):
    project = """
        services:
          a: {image: x-$A-$B, volumes: [./a:/a]}
          p: {image: x, profiles: [p]}
          q: {image: x, profiles: [q]}
        == compose.override.yml
        services: {a: {user: override}}
        == .env
        A=top
        B=top
        == sub/more.yaml
        services: {a: {image: more, volumes: [./more:/more]}}
        == sub/.env
        A=sub
        == sub/one.env
        A=one
        B=one
        == sub/two.env
        B=two$A
        == sub/deep/.env
        A=deep
    """
    assert_same(compose, write_project(tmp_path, project) / within, **options)


@pytest.mark.parametrize("text", REFUSED)
def test_what_we_refuse_docker_refuses(compose, tmp_path, text):
    assert run_config(compose, write_project(tmp_path, text)).returncode != 0
    with pytest.raises(InvalidSpec):
        load_in(tmp_path)


def test_a_volume_of_one_letter_is_a_volume_only_to_us(compose, tmp_path):
    write_project(tmp_path, "services: {a: {image: x, volumes: [v:/data]}}\nvolumes: {v: }")
    assert json.loads(run_config(compose, tmp_path).stdout)["services"]["a"]["volumes"][0]["target"] == "v:/data"
    assert load_in(tmp_path).document["services"]["a"]["volumes"][0]["target"] == "/data"
