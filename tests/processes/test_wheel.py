"""Build the distribution files, and use the wheel from a clean environment as a Python programmer would."""

import os
import shutil
import site
import subprocess
import sys
import tarfile
import venv
import zipfile
from pathlib import Path

import pytest

import cloudless
from tests.architecture.tree import ROOT
from tests.python_examples import list_examples

pytestmark = pytest.mark.integration
SOURCES = (
    "cloudless",
    "console",
    "etcd",
    "examples",
    "generators",
    "MANIFEST.in",
    "README.md",
    "pyproject.toml",
    "setup.cfg",
)
WRONG_PROGRAM = """
import cloudless
from cloudless.client import Session
cloudless.connect().workloads.scale("web", "3")
cloudless.connect_async().nodes.list()
cloudless.conect()
"""


def run(*command, cwd):
    environment = {"PATH": os.environ["PATH"]}
    return subprocess.run(command, cwd=cwd, env=environment, capture_output=True, text=True, check=False)


def build(kind, source):
    """Run the build backend without npm, and return the `wheel` or `sdist` that it has built."""
    script = (
        "import os, sys; os.environ['PATH'] = os.devnull; sys.path.append('console/packaging'); "
        f"import build_backend; build_backend.build_{kind}('{kind}')"
    )
    result = run(sys.executable, "-c", script, cwd=source)
    assert result.returncode == 0, result.stderr
    (path,) = (source / kind).iterdir()
    return path


def list_files(wheel):
    with zipfile.ZipFile(wheel) as archive:
        return {entry.filename: entry.CRC for entry in archive.infolist()}


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    """A copy of the checkout, because a build writes into its source directory."""
    directory = tmp_path_factory.mktemp("source")
    for name in SOURCES:
        if (ROOT / name).is_dir():
            shutil.copytree(
                ROOT / name,
                directory / name,
                symlinks=True,
                ignore=shutil.ignore_patterns("__pycache__", "node_modules"),
            )
        else:
            shutil.copy(ROOT / name, directory)
    return directory


@pytest.fixture(scope="module")
def wheel(source):
    return build("wheel", source)


@pytest.fixture(scope="module")
def python(wheel, tmp_path_factory):
    """The interpreter of a new virtual environment that contains the wheel.

    The dependencies come from the test environment. Python does not process the .pth files of a directory that a .pth
    file adds, so the editable installation of the checkout stays invisible.
    """
    directory = tmp_path_factory.mktemp("environment")
    venv.create(directory, symlinks=True)
    python = directory / "bin/python"
    install = ("install", "--no-index", "--no-deps", "--no-compile", wheel)
    result = run(sys.executable, "-m", "pip", "--python", python, *install, cwd=directory)
    assert result.returncode == 0, result.stderr
    (packages,) = directory.glob("lib/*/site-packages")
    (packages / "dependencies.pth").write_text("\n".join(site.getsitepackages()))
    return python


def test_the_wheel_installs_only_the_cloudless_package(wheel):
    files = list_files(wheel)
    assert {name.partition("/")[0] for name in files} == {"cloudless", f"cloudless-{cloudless.__version__}.dist-info"}
    assert [name for name in files if "generator" in name or "codegen" in name] == []
    assert "cloudless/constraints.txt" in files
    etcd_modules = {f"cloudless/{path.relative_to(ROOT)}" for path in (ROOT / "etcd").rglob("*.py")}
    assert {"cloudless/py.typed", "cloudless/__init__.pyi", "cloudless/etcd/__init__.py", *etcd_modules} <= set(files)


def test_the_wheel_contains_the_console_and_any_bundle_of_the_checkout(source, wheel):
    bundle = {str(path.relative_to(source)) for path in source.glob("cloudless/console_vendor/*")}
    assert {"cloudless/console_files/terminal/frame.html", *bundle} <= set(list_files(wheel))


def test_a_wheel_that_is_built_from_the_sdist_has_the_same_files(source, wheel, tmp_path):
    with tarfile.open(build("sdist", source)) as archive:
        assert not [member.name for member in archive if member.issym() or member.islnk()]
        archive.extractall(tmp_path)
    (unpacked,) = tmp_path.iterdir()
    assert list_files(build("wheel", unpacked)) == list_files(wheel)


def test_the_installed_library_works_next_to_another_etcd_module(python, tmp_path):
    (tmp_path / "etcd.py").write_text("OWNER = 'another distribution'\n")
    script = "import cloudless.etcd.binary_lookup, etcd; cloudless.connect_async; print(etcd.OWNER, cloudless.__file__)"
    result = run(python, "-c", script, cwd=tmp_path)
    owner, _, path = result.stdout.strip().rpartition(" ")
    assert owner == "another distribution", result.stderr
    assert Path(path).is_relative_to(python.parents[1])


def test_strict_mypy_accepts_the_examples_and_rejects_a_wrong_program(python, tmp_path):
    programs = {f"{example.name}.py": example.source for example in list_examples()} | {"wrong.py": WRONG_PROGRAM}
    for name, program in programs.items():
        (tmp_path / name).write_text(program)
    options = ("--strict", "--config-file=", "--no-error-summary", f"--cache-dir={os.devnull}")
    result = run(sys.executable, "-m", "mypy", "--python-executable", python, *options, *programs, cwd=tmp_path)
    errors = {line.partition(": error:")[0] for line in result.stdout.splitlines() if ": error:" in line}
    assert errors == {f"wrong.py:{number}" for number in (3, 4, 5, 6)}, result.stdout + result.stderr
