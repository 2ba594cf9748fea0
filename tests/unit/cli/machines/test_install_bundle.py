"""The scripts that inspect and install cloudless on another host, with a real virtual environment and a fake pip."""

import gzip
import io
import os
import platform
import subprocess
import sys
import tarfile
import time
from importlib.metadata import distribution
from pathlib import Path

import pytest

import cloudless
from cloudless.cli.machines import install_bundle, remote_install
from cloudless.cli.machines.host_inspection import INSPECT_SCRIPT, parse_host
from cloudless.cli.machines.install_bundle import INSTALL_SCRIPT, PROGRAMS_DIR, RESTIC_DIR
from tests.waiting import DEADLINE_S

MINOR = f"python{sys.version_info.major}.{sys.version_info.minor}"
PIP = """
import os, pathlib, sys, sysconfig

if "PIP_FAILS" in os.environ:
    sys.exit("ERROR: the package index is unreachable")
libraries, program = pathlib.Path(sysconfig.get_path("purelib")), pathlib.Path(sys.prefix, "bin/cloudless")
with open(os.environ["PIP_SEEN"], "a") as seen:
    print(*sorted(path.name for path in libraries.glob("*.dist-info")), file=seen)
for name, text in (("library.py", f"print({os.environ['BUILD']!r})"), ("source.pth", os.environ["SOURCE"])):
    (libraries / name).unlink(missing_ok=True)
    (libraries / name).write_text(text)
for bytecode in libraries.glob("__pycache__/library.*"):
    bytecode.unlink()
if "PIP_KILLS" in os.environ:
    os.kill(os.getppid(), 9)
program.write_text(f"#!/bin/sh\\nexec {sys.executable} -B -c 'import library'\\n")
program.chmod(0o755)
"""


class Host:
    """A host whose `python3` is a symlink to the versioned interpreter, as in a Linux distribution."""

    def __init__(self, root):
        self.root, self.programs = root, root / "opt/cloudless"
        for directory in ("opt", "bin", "sent/pip-1.whl/pip"):
            (root / directory).mkdir(parents=True)
        (root / "bin" / MINOR).symlink_to(Path(sys.executable).resolve())
        (root / "bin/python3").symlink_to(MINOR)
        (root / "sent/pip-1.whl/pip/__main__.py").write_text(PIP)
        script = INSTALL_SCRIPT.replace(PROGRAMS_DIR, str(self.programs)).replace("ls pip-", "ls -d pip-")
        script = script.replace("sync -f", "sync")  # Other tests write to the same file system.
        (root / "sent/install.sh").write_text(script.replace(RESTIC_DIR, str(root / "cache")))

    def install(self, build="build-1", rebuild="no", activate="yes", **environ):
        command = ["sh", self.root / "sent/install.sh", self.root / "bin/python3", "yes", build, rebuild, activate]
        environ |= {"BUILD": build, "SOURCE": str(Path(cloudless.__file__).parents[1])}
        environ |= {"PATH": os.environ["PATH"], "PIP_SEEN": str(self.root / "seen")}
        return subprocess.run(command, env=environ, timeout=DEADLINE_S).returncode

    def install_like_0_11(self):
        subprocess.run([self.root / "bin/python3", "-m", "venv", "--without-pip", self.programs], check=True)
        environ = {"BUILD": "build-1", "SOURCE": "", "PIP_SEEN": os.devnull}
        subprocess.run([self.programs / "bin/python", "-c", PIP], env=environ, check=True)
        (self.programs / "build").write_text("build-1\n")

    def run(self, program="cloudless", *arguments):
        return subprocess.check_output([self.programs / "bin" / program, *arguments], text=True).strip()

    def list_environments(self):
        return sorted((self.programs / "environments").iterdir())

    def inspect(self):
        script = INSPECT_SCRIPT.replace(PROGRAMS_DIR, str(self.programs)).replace("command -v sudo", "false")
        output = subprocess.run(["sh", "-s"], input=script, capture_output=True, text=True).stdout
        facts = ("root=yes", "systemd=yes", "free_kb=", "time=", f"python={MINOR[6:]} glibc /bin/{MINOR}")
        lines = [line for line in output.splitlines() if ":python=" not in line]
        host = parse_host("\n".join([*lines, *(f"cloudless-host:{fact}" for fact in facts)]), time.time())
        return host.build, host.is_broken


@pytest.fixture
def host(tmp_path):
    host = Host(tmp_path)
    assert host.install() == 0
    return host


@pytest.mark.extended
def test_what_an_interrupted_installation_left_half_done_is_installed_again(host):
    libraries = host.programs / "lib" / MINOR / "site-packages"
    for name, file in (("whole-1.dist-info", "RECORD"), ("half-1.dist-info", "METADATA")):
        (libraries / name).mkdir()
        (libraries / name / file).touch()
    assert host.install("build-2") == 0
    assert (host.programs / "build").read_text() == "build-2\n"
    assert (host.root / "seen").read_text().splitlines()[-1] == "whole-1.dist-info"


@pytest.mark.extended
def test_restic_is_installed_only_if_it_runs_on_the_host_and_is_not_older(host):
    working = b"#!/bin/sh\necho restic 0.18.1\n"
    for binary in (working, b"\x7fELF for another CPU", b"#!/bin/sh\necho restic 0.9.6\n"):
        (host.root / "sent/restic.gz").write_bytes(gzip.compress(binary))
        assert host.install() == 0
        assert {path.name: path.read_bytes() for path in (host.root / "cache").iterdir()} == {"restic": working}


@pytest.mark.extended
def test_an_environment_of_another_minor_version_is_detected_and_rebuilt(host):
    (host.programs / "lib" / MINOR).rename(host.programs / "lib/python3.2")
    assert host.inspect() == ("", True)
    assert host.install() == 0
    assert host.inspect() == ("build-1", False)
    assert [path.name for path in (host.programs / "lib").iterdir()] == [MINOR]
    assert os.listdir(host.programs.parent) == ["cloudless"]


def test_an_installation_survives_a_new_default_python_until_the_old_python_is_removed(host):
    (host.root / "bin/python3").unlink()
    (host.root / "bin/python3").symlink_to("/bin/false")
    assert host.inspect() == ("build-1", False)
    (host.root / "bin" / MINOR).unlink()
    assert host.inspect() == ("", True)


def test_a_python_that_creates_no_working_environment_is_reported(host, capfd):
    (host.root / "bin/python3").unlink()
    (host.root / "bin/python3").symlink_to("/bin/true")
    assert host.install(rebuild="yes") != 0
    assert "python3 cannot create a working virtual environment" in capfd.readouterr().err


@pytest.mark.extended
def test_a_failed_rebuild_restores_the_working_environment(host):
    assert host.install("build-2", rebuild="yes", PIP_FAILS="yes") != 0
    assert host.inspect() == ("build-1", False)


@pytest.mark.extended
@pytest.mark.parametrize("environ", [{}, {"PIP_FAILS": "yes"}])
def test_a_rebuild_keeps_a_data_directory_inside_the_installation_directory(host, environ):
    (host.programs / "data").mkdir()
    (host.programs / "data/rows").write_text("the only copy")
    assert bool(host.install("build-2", rebuild="yes", **environ)) == bool(environ)
    assert (host.programs / "data/rows").read_text() == "the only copy"
    assert len(host.list_environments()) == 1


@pytest.mark.extended
def test_a_killed_installation_changes_nothing_and_is_removed_by_the_next_attempt(host):
    assert host.install("build-2", PIP_KILLS="yes") != 0
    assert (host.run(), host.inspect()) == ("build-1", ("build-1", False))
    assert host.install("build-2", activate="no") == 0
    assert len(host.list_environments()) == 2


@pytest.mark.extended
def test_a_staged_build_is_unused_until_it_is_activated(host):
    assert host.install("build-2", activate="no") == 0
    assert (host.run(), host.inspect()) == ("build-1", ("build-1", False))
    assert host.install("build-2", PIP_FAILS="yes") == 0
    assert (host.run(), host.inspect()) == ("build-2", ("build-2", False))


@pytest.mark.extended
def test_adding_etcd_keeps_the_environment(host):
    before = host.list_environments()
    assert host.install("build-1+etcd") == 0
    assert (host.list_environments(), host.inspect()) == (before, ("build-1+etcd", False))


@pytest.mark.extended
@pytest.mark.parametrize("install", [Host.install, Host.install_like_0_11])
def test_a_running_process_keeps_its_modules_and_added_libraries_survive(tmp_path, install):
    install(host := Host(tmp_path))
    (host.programs / "lib" / MINOR / "site-packages/added.py").touch()
    python = (host.programs / "bin/cloudless").resolve().with_name("python")
    start_helper = "import os, sys; input(); os.execl(sys.executable, sys.executable, '-Bc', 'import library')"
    with subprocess.Popen([python, "-c", start_helper], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as service:
        assert host.install("build-2") == 0
        assert host.run() == "build-2"
        assert service.communicate(b"\n")[0] == b"build-1\n"
    assert host.install("build-3") == 0
    assert host.run("python", "-c", "import added, library") == "build-3"
    assert len(host.list_environments()) == 1


def test_an_unrelated_directory_is_not_overwritten(tmp_path, capfd):
    host = Host(tmp_path)
    (host.programs / "lib").mkdir(parents=True)
    assert host.install() != 0
    assert "is not a Python environment" in capfd.readouterr().err


def test_the_installation_completes_if_restic_cannot_be_stored(host):
    (host.root / "cache").write_text("not a directory")
    (host.root / "sent/restic.gz").write_bytes(gzip.compress(b"#!/bin/sh\n"))
    assert host.install("build-2") == 0
    assert (host.programs / "build").read_text() == "build-2\n"


def test_restic_and_the_local_libraries_do_not_change_the_build_id(tmp_path, monkeypatch):
    file = tmp_path / "file"
    file.write_text("content")
    monkeypatch.setattr(install_bundle, "write_own_wheel", lambda directory: file)
    monkeypatch.setattr(install_bundle, "find_libraries", dict)
    build = install_bundle.make_bundle({}, None, None).build
    monkeypatch.setattr(install_bundle, "find_libraries", lambda: {"click": distribution("click")})
    assert install_bundle.make_bundle({}, None, file).build == build


def test_a_host_with_another_python_gets_only_the_wheels_that_it_can_install(tmp_path, monkeypatch):
    wheels = ["a-1-py3-none-any.whl", "b-1-cp39-abi3-linux_x86_64.whl", "c-1-cp399-cp399-linux_x86_64.whl"]
    (tmp_path / "own").touch()

    def write_wheels(directory):
        for name in wheels:
            (directory / name).write_text(name)
        return tmp_path / "own"

    def list_wheels(version):
        with tarfile.open(fileobj=io.BytesIO(bundle.select_archive(version))) as archive:
            return [archive.extractfile(name).read().decode() for name in archive.getnames() if name.endswith(".whl")]

    monkeypatch.setattr(install_bundle, "write_own_wheel", write_wheels)
    monkeypatch.setattr(install_bundle, "find_libraries", dict)
    bundle = install_bundle.make_bundle({}, None, None)
    assert list_wheels(sys.version_info[:2]) == wheels
    assert list_wheels((3, 10)) == wheels[:2]


def test_a_bundle_from_macos_contains_no_native_code(tmp_path, monkeypatch):
    (tmp_path / "own").touch()
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(platform, "libc_ver", lambda: ("", ""))
    monkeypatch.setattr(install_bundle, "write_own_wheel", lambda directory: tmp_path / "own")
    monkeypatch.setattr(install_bundle, "find_libraries", lambda: {n: distribution(n) for n in ("click", "bcrypt")})
    with tarfile.open(fileobj=io.BytesIO(remote_install.build_bundle(with_etcd=True).archive)) as archive:
        names = {name.partition("-")[0] for name in archive.getnames()}
        assert names - {"./pip.conf"} == {".", "./click", "./client.txt", "./install.sh", "./tested.txt"}
        assert b"bcrypt==" in archive.extractfile("./tested.txt").read()
    assert not install_bundle.matches_local_platform(sys.version_info[:2], platform.machine(), "other")
