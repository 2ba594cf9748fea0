"""What a wheel holds, asked of setuptools without building one; all else that an installation needs is in it."""

from __future__ import annotations

import configparser
import re
import subprocess
import sys

import pytest

from cloudless.client.operations.manifests import examples
from tests.architecture.no_secrets_or_hosts_fixtures import FILES, text_of
from tests.architecture.tree import ROOT, name_of

LIST = """
from setuptools import Distribution
made = Distribution()
made.parse_config_files(["setup.cfg"])
build = made.get_command_obj("build_py")
build.ensure_finalized()
for _, folder, _, names in build.data_files:
    for name in names:
        print(f"{folder}/{name}")
"""


@pytest.mark.extended
def test_the_wheel_holds_the_examples_and_every_other_file_of_the_packages():
    done = subprocess.run([sys.executable, "-c", LIST], cwd=ROOT, capture_output=True, text=True, check=True)
    packed = set(done.stdout.split())
    there = [path for package in ("cloudless", "etcd") for path in (ROOT / package).rglob("*")]
    there += [ROOT / "cloudless/examples" / path.name for path in (ROOT / "examples").iterdir()]
    wanted = {path for path in there if path.is_file() and path.suffix not in (".py", ".pyc")}
    wanted.remove(ROOT / "cloudless/examples/README.md")  # It lists the Compose projects, which are not packaged.
    assert {str(path.relative_to(ROOT)) for path in wanted} - packed == set()
    assert examples.EXAMPLES_DIRECTORY.resolve() == ROOT / "examples"


def test_every_python_that_is_named_may_install_it():
    config = configparser.ConfigParser()
    config.read(ROOT / "setup.cfg")
    named = [
        line.rpartition(" ")[2] for line in config["metadata"]["classifiers"].splitlines() if "Python :: 3." in line
    ]
    assert named == ["3.11", "3.12", "3.13", "3.14", "3.15"]
    assert config["options"]["python_requires"] == ">=3.11"


@pytest.mark.extended
def test_no_file_recommends_installing_this_name_from_a_package_index():
    """What is published there as cloudless is somebody else's, and would run beside the cluster's keys."""
    told = re.compile(r"(pip|pipx|uv tool|add|inject) install (-\S+ )*['\"]?cloudless(?!-)\b")
    assert told.search("pip install " + "'cloudless[s3]'")
    assert [name_of(path) for path in FILES if told.search(text_of(path))] == []
