"""What is learned of a host before anything is changed there."""

import re
import subprocess

import pytest

from cloudless.cli.machines.host_inspection import INSPECT_SCRIPT, parse_host
from cloudless.errors import BadSettings

FINE = {
    "system": "Linux",
    "machine": "aarch64",
    "name": "Node-7.example.org",
    "time": "1000",
    "root": "yes",
    "python": "3.12 glibc /usr/bin/python3",
    "free_kb": "9000000",
    "systemd": "yes",
}


def look(**changes):
    said = {**FINE, **changes}
    lines = [f"cloudless-host:{name}={value}" for name, value in said.items() if value is not None]
    return parse_host("\n".join(["Welcome to this host!", *lines]), 1000.0)


def refusal(**changes):
    with pytest.raises(BadSettings) as caught:
        look(**changes)
    return str(caught.value)


def test_a_host_is_known_by_what_it_says_of_itself():
    host = look(root="sudo", agent='"box-1"', coordinator="", build="abc")
    assert (host.name, host.machine, host.needs_sudo, host.build) == ("node-7.example.org", "aarch64", True, "abc")
    assert (host.python.version, host.python.path) == ((3, 12), "/usr/bin/python3")
    assert host.installed == {"agent": "box-1"}


@pytest.mark.parametrize(
    ("changes", "says"),
    [
        ({"system": "Darwin"}, "operating system is Darwin, but cloudless requires Linux"),
        ({"root": None}, "allow the user to run sudo without a password"),
        ({"python": None}, "does not have Python 3.11 or newer; install the python3 package"),
        ({"python": "3.10 glibc /usr/bin/python3"}, "has Python 3.10 (/usr/bin/python3), but cloudless requires"),
        ({"python": "3.9 glibc /usr/bin/python3"}, "use Ubuntu 24.04"),
        ({"systemd": None}, "does not run systemd"),
        ({"free_kb": "1024"}, "/opt: the file system has only 1 MB of free space"),
        ({"time": "1100"}, "the host's clock is out of sync (100 s ahead of the local clock)"),
        ({"time": "900"}, "the host's clock is out of sync (100 s behind the local clock)"),
    ],
)
def test_a_host_that_cannot_run_cloudless_is_rejected_with_a_fix(changes, says):
    assert says in refusal(**changes)


def test_all_problems_of_a_host_are_reported_together():
    assert refusal(root=None, systemd=None) == f"{refusal(root=None)}; {refusal(systemd=None)}"


def test_a_host_that_only_has_a_name_for_itself_has_none():
    assert look(name="localhost.localdomain").name == ""


@pytest.mark.parametrize(
    "line", ["CLOUDLESS_NODE_ID={}", " export CLOUDLESS_NODE_ID={}", 'CLOUDLESS_NODE_ID = "{}" # in the first rack']
)
def test_a_service_that_was_uninstalled_is_not_taken_for_one(tmp_path, line):
    """Else it would be brought up to date, and so come back, with the other one of its host."""
    for role in ("coordinator", "agent"):
        (tmp_path / f"{role}.env").write_text(line.format(f"{role}-1") + "\n")
    (tmp_path / "cloudless-agent.service").touch()
    script = INSPECT_SCRIPT.replace("/etc/cloudless", str(tmp_path)).replace("/etc/systemd/system", str(tmp_path))
    done = subprocess.run(["sh", "-s"], input=script, capture_output=True, text=True, check=False)
    said = [line.removeprefix("cloudless-host:").partition("=") for line in done.stdout.splitlines()]
    host = look(**{name: value for name, _, value in said if "coordinator" in name or "agent" in name})
    assert host.installed == {"agent": "agent-1"}
    assert host.former == {"coordinator": "coordinator-1"}


@pytest.mark.parametrize(
    ("environment", "python", "is_outdated"),
    [("3.11", "/usr/bin/python3", True), ("3.13", "/usr/bin/python3", False), ("3.11", "/usr/bin/python3.12", False)],
)
def test_an_installation_moves_to_the_default_python_of_the_host_if_that_is_newer(environment, python, is_outdated):
    host = look(environment=environment, python=f"3.12 glibc {python}", build="abc")
    assert (host.has_outdated_python, host.build) == (is_outdated, "" if is_outdated else "abc")


def test_the_script_finds_python_in_any_posix_shell():
    done = subprocess.run(["sh", "-s"], input=INSPECT_SCRIPT, capture_output=True, text=True, check=False)
    assert "cloudless-host:system=Linux" in done.stdout, done.stderr
    version, python = re.search(r"cloudless-host:python=(\S+) \S+ (.+)", done.stdout).groups()
    assert subprocess.check_output([python, "--version"], text=True).startswith(f"Python {version}.")
