"""Wheels are made of what is installed, and have all of it."""

import zipfile
from importlib.metadata import distribution

import pytest
from packaging.requirements import Requirement

from cloudless import __version__
from cloudless.cli.machines.install_bundle import pip_settings
from cloudless.cli.machines.wheels import find_libraries, write_own_wheel, write_wheel


@pytest.mark.extended
def test_the_wheel_of_this_very_cloudless_has_all_its_files(tmp_path):
    path = write_own_wheel(tmp_path)
    assert path.name == f"cloudless-{__version__}-py3-none-any.whl"
    with zipfile.ZipFile(path) as wheel:
        names = set(wheel.namelist())
        info = f"cloudless-{__version__}.dist-info"
        metadata = wheel.read(f"{info}/METADATA").decode()
        programs = wheel.read(f"{info}/entry_points.txt").decode()
    assert {
        "cloudless/cli/main.py",
        "cloudless/rpc/v1/comments.json",
        "cloudless/etcd/binary_lookup.py",
        f"{info}/RECORD",
    } <= names
    assert any(name.startswith("cloudless/console_files/") for name in names)
    assert "cloudless/examples/hello.yaml" in names
    assert "cloudless/examples/synapse/compose.yaml" not in names
    assert {name.partition("/")[0] for name in names} == {"cloudless", info}
    assert not any("__pycache__" in name for name in names)
    assert f"Version: {__version__}\n" in metadata
    assert "cloudless = cloudless.cli.main:main" in programs


def test_the_same_files_make_the_same_wheel(tmp_path):
    first = write_wheel(tmp_path, distribution("click"))
    held = first.read_bytes()
    assert write_wheel(tmp_path, distribution("click")).read_bytes() == held


def test_a_library_becomes_a_wheel_for_the_systems_that_it_was_made_for(tmp_path):
    path = write_wheel(tmp_path, distribution("PyYAML"))
    with zipfile.ZipFile(path) as wheel:
        names = wheel.namelist()
        info = next(name.partition("/")[0] for name in names if name.endswith("/WHEEL"))
        recorded = [line.split(",")[0] for line in wheel.read(f"{info}/RECORD").decode().splitlines()]
        tags = wheel.read(f"{info}/WHEEL").decode()
    assert sorted(recorded) == sorted(names)
    python, abi, platforms = path.stem.split("-")[2:]
    for platform in platforms.split("."):
        assert f"Tag: {python}-{abi}-{platform}" in tags


def test_the_uploaded_pip_supports_hosts_with_a_newer_python():
    """A pip before 23.1.2, such as that of a new Debian 12 environment, crashes on Python 3.12."""
    (pip,) = [Requirement(line) for line in distribution("cloudless").requires if line.startswith("pip")]
    assert "23.1.1" not in pip.specifier
    assert "pip" in find_libraries()


def test_libraries_are_those_that_run_needs():
    assert {"grpcio", "click", "cryptography", "multidict"} <= set(find_libraries())
    assert not {"pytest", "ruff", "boto3"} & set(find_libraries())


@pytest.mark.parametrize(
    ("environ", "says"),
    [
        ({}, ""),
        ({"PIP_EXTRA_INDEX_URL": "file:///opt/wheels"}, ""),
        ({"PIP_INDEX_URL": "https://pip.example/simple"}, "[global]\nindex-url = https://pip.example/simple\n\n"),
    ],
)
def test_the_package_index_is_passed_to_another_host_unless_it_is_a_local_directory(environ, says):
    assert pip_settings(environ) == says
