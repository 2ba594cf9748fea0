"""The tested library versions, and the errors of a host that cannot install them."""

import re
from importlib.metadata import distribution

import pytest
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

from cloudless.cli.machines.install_errors import build_install_error
from cloudless.cli.machines.libraries import NO_INDEX, TESTED_PYTHONS, read_tested_versions
from cloudless.cli.machines.wheels import find_libraries
from tests.architecture.tree import ROOT

CONFLICT = """The conflict is caused by:
    The user requested (constraint) rpds-py==2026.9.1
ERROR: ResolutionImpossible: for help visit https://pip.pypa.io/
"""
RETRY = "WARNING: Retrying (Retry(total=0)) after connection broken by '{}': /simple/grpcio/"


def test_every_supported_python_is_tested():
    assert tuple(re.findall(r"Python :: (3\.\d+)", (ROOT / "setup.cfg").read_text())) == TESTED_PYTHONS


@pytest.mark.parametrize("python", TESTED_PYTHONS)
def test_the_tested_versions_cover_every_supported_python(python):
    pins = re.findall(r"(?m)^(\S+)==(\S+)$", read_tested_versions())
    versions = {canonicalize_name(name): version for name, version in pins}
    server = {"python_version": python, "python_full_version": f"{python}.2", "extra": ""}
    for library in (distribution("cloudless"), *find_libraries().values()):
        assert f"{python}.2" in SpecifierSet(library.metadata.get("Requires-Python", "")), library.name
        for requirement in map(Requirement, library.requires or ()):
            if requirement.marker is None or requirement.marker.evaluate(server):
                assert requirement.specifier.contains(versions[canonicalize_name(requirement.name)], prereleases=True)


@pytest.mark.parametrize(
    ("output", "cause", "blames_index"),
    [
        (CONFLICT, "does not offer rpds-py==2026.9.1 for the host's Python", True),
        ("ERROR: No matching distribution found for grpcio\nnotice: done", "does not offer grpcio for", True),
        (f"{CONFLICT}{NO_INDEX}\n{RETRY.format('SSLError(expired)')}", "package index: SSLError(expired)", True),
        (f"{CONFLICT}{NO_INDEX}\nERROR: No matching distribution found for grpcio", "denies access", True),
        (f"{CONFLICT}ERROR: [Errno 28] No space left on device\n{NO_INDEX}", "its disk is full", False),
        ("  ERROR: Failed building wheel for uvloop", "no suitable wheel of uvloop", False),
        (f"ERROR: Exception:\n  File 'x'\nOSError: read-only\n{NO_INDEX}", "host: OSError: read-only", False),
        ("tar: cannot write", "host: tar: cannot write", False),
    ],
)
def test_a_failed_installation_reports_its_cause(output, cause, blames_index):
    error = build_install_error(output.splitlines())
    assert cause in error.message
    assert ("PIP_INDEX_URL" in error.hint) == blames_index
