"""Install a client's bundle with the real pip, for servers with another Python. These tests need a package index.

The server with the newest Python also serves as the newest client, which saves an installation.
"""

import os
import re
import socket
import subprocess
import sys
from importlib.metadata import distributions
from pathlib import Path

import pytest

from cloudless.cli.machines.install_bundle import PROGRAMS_DIR
from cloudless.cli.machines.install_errors import build_install_error
from cloudless.cli.machines.libraries import NO_INDEX, TESTED_PYTHONS, read_tested_versions

OLDEST = Path(f"/usr/bin/python{TESTED_PYTHONS[0]}")
NEWEST = Path(f"/opt/cloudless-test-tools/conda/bin/python{TESTED_PYTHONS[-1]}")
UNPACK_BUNDLE = """import subprocess
from cloudless.cli.machines.install_bundle import make_bundle
subprocess.run(["tar", "-xf", "-"], input=make_bundle({}, None, None).archive, check=True)"""

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(not (OLDEST.exists() and NEWEST.exists()), reason=f"needs {OLDEST} and {NEWEST}"),
]


class Server:
    def __init__(self, directory, python):
        self.directory, self.python = directory, python

    def install(self, bundle, environ=os.environ, *, like_client="no", build="1"):
        script = (bundle / "install.sh").read_text().replace(PROGRAMS_DIR, str(self.directory))
        script = script.replace("sync -f", "sync")  # Other tests write to the same file system.
        command = ["sh", "-c", script, bundle / "install.sh", self.python, like_client, build, "no", "yes"]
        environ = {**environ, "PIP_NO_COMPILE": "1"}
        result = subprocess.run(command, env=environ, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        return result.returncode, result.stdout.splitlines()

    def list_untested_libraries(self):
        imports = "import cloudless.agent.runtime, cloudless.coordinator.runtime"
        subprocess.run([self.directory / "bin/python", "-Ic", imports], check=True)
        (packages,) = self.directory.glob("lib/*/site-packages")
        libraries = [library for library in distributions(path=[str(packages)]) if library.name != "cloudless"]
        return {f"{library.name}=={library.version}" for library in libraries} - set(read_tested_versions().split())


def build_bundle(client_python, directory):
    directory.mkdir()
    subprocess.run([client_python, "-Ic", UNPACK_BUNDLE], cwd=directory, check=True)
    return directory


@pytest.fixture
def offline():
    """The environment of a host whose package index refuses connections."""
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{closed.getsockname()[1]}/simple"
        yield {"PATH": os.environ["PATH"], "PIP_CONFIG_FILE": os.devnull, "PIP_INDEX_URL": url}


@pytest.fixture(scope="module")
def newest(tmp_path_factory):
    directory = tmp_path_factory.mktemp("newest")
    client = Server(directory / "client", OLDEST)
    assert client.install(build_bundle(sys.executable, directory / "client-bundle")) == (0, [])
    server = Server(directory / "server", NEWEST)
    assert server.install(build_bundle(client.directory / "bin/python", directory / "bundle")) == (0, [])
    return server


@pytest.fixture(scope="module")
def newest_bundle(newest):
    """The bundle of a client with a later release of a library, which no longer supports the oldest Python."""
    (file,) = newest.directory.glob("lib/*/site-packages/rpds_py-*/METADATA")
    original = file.read_text()
    metadata = re.sub(r"(?m)^Version: .*", "Version: 9999", original)
    file.write_text(re.sub(r"(?m)^Requires-Python: .*", f"Requires-Python: >={TESTED_PYTHONS[1]}", metadata))
    bundle = build_bundle(newest.directory / "bin/python", newest.directory.with_name("newest-bundle"))
    file.write_text(original)
    return bundle


@pytest.fixture(scope="module")
def oldest(newest_bundle, tmp_path_factory):
    server = Server(tmp_path_factory.mktemp("oldest") / "server", OLDEST)
    assert server.install(newest_bundle) == (0, [])
    return server


def test_the_oldest_client_installs_the_tested_libraries_on_the_newest_server(newest):
    assert newest.list_untested_libraries() == set()


def test_the_newest_client_installs_the_tested_libraries_on_the_oldest_server(oldest):
    assert oldest.list_untested_libraries() == set()


@pytest.mark.slow
def test_an_upgrade_with_unchanged_libraries_needs_no_index(oldest, newest_bundle, offline):
    assert oldest.install(newest_bundle, offline, build="2") == (0, [])


def test_a_server_that_needs_an_index_names_the_connection_error(newest_bundle, tmp_path, offline):
    _, output = Server(tmp_path / "server", OLDEST).install(newest_bundle, offline)
    assert re.search(r"must download \S+, .* package index: Connection refused$", build_install_error(output).message)


def test_a_server_like_the_client_needs_no_index(newest_bundle, tmp_path, offline):
    server = Server(tmp_path / "server", NEWEST)
    warning = f"warning: some Python libraries differ from the tested versions, because {NO_INDEX}"
    assert server.install(newest_bundle, offline, like_client="yes") == (0, [warning])
    assert server.list_untested_libraries() == {"rpds-py==9999"}
