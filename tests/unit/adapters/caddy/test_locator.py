"""Where Caddy comes from. Releases are files here, with a script that names a version."""

import hashlib
import platform
import tarfile
from dataclasses import replace

import pytest

from cloudless.adapters.caddy.binary_lookup import find_caddy
from cloudless.adapters.caddy.releases import RELEASES, Release
from cloudless.adapters.caddy.versions import TESTED_VERSION
from cloudless.agent.network.proxy.version_check import check_version
from cloudless.errors import HostNotReady


@pytest.fixture
def environ(tmp_path):
    return {"PATH": str(tmp_path / "bin"), "XDG_CACHE_HOME": str(tmp_path / "cache")}


def program(folder, version):
    folder.mkdir()
    (path := folder / "caddy").write_text(f"#!/bin/sh\necho v{version} h1:sum\n")
    path.chmod(0o755)
    return path


def release(folder, version="2.12.0"):
    built, archive = program(folder / "built", version), folder / "caddy.tar.gz"
    with tarfile.open(archive, "w:gz") as files:
        files.add(built, "caddy")
    checksum = f"sha512:{hashlib.sha512(archive.read_bytes()).hexdigest()}"
    return Release(version, (platform.machine(),), archive.as_uri(), checksum)


def test_one_on_the_path_is_taken_but_not_in_place_of_a_chosen_one(tmp_path, environ):
    assert program(tmp_path / "bin", "2.11.10") == find_caddy(environ, releases=())
    with pytest.raises(HostNotReady, match=r"or newer is required.*set CLOUDLESS_CADDY_BIN to a valid Caddy binary"):
        find_caddy(environ | {"CLOUDLESS_CADDY_BIN": str(program(tmp_path / "own", "2.6.2"))}, releases=())


def test_beside_an_old_one_the_first_release_that_can_be_had_is_fetched_once(tmp_path, environ):
    program(tmp_path / "bin", "2.6.2")
    good = release(tmp_path)
    fetched = find_caddy(environ, releases=[replace(good, url=(tmp_path / "gone").as_uri()), good])
    assert fetched == tmp_path / "cache/cloudless/caddy/2.12.0/caddy" == find_caddy(environ, releases=())


def test_a_mirror_has_the_archive_by_its_name(tmp_path, environ):
    far = replace(release(tmp_path), url=(tmp_path / "far/caddy.tar.gz").as_uri())
    assert find_caddy(environ | {"CLOUDLESS_CADDY_RELEASE_URL": tmp_path.as_uri()}, releases=[far]).exists()


def test_nothing_is_kept_of_an_archive_with_another_checksum(tmp_path, environ):
    with pytest.raises(HostNotReady, match=r"checksum.*no internet access, install Caddy"):
        find_caddy(environ, releases=[replace(release(tmp_path), checksum="sha256:00")])
    assert [path.name for path in (tmp_path / "cache/cloudless/caddy").iterdir()] == [".lock"]


def test_every_release_has_a_whole_checksum():
    for algorithm, digits in (known.checksum.split(":") for known in RELEASES):
        assert len(bytes.fromhex(digits)) == hashlib.new(algorithm).digest_size


def test_the_tested_version_is_preferred_to_a_newer_one_on_the_path(tmp_path, environ):
    newer, tested = program(tmp_path / "bin", "2.12.0"), release(tmp_path, TESTED_VERSION)
    assert find_caddy(environ, releases=[replace(tested, url=(tmp_path / "offline").as_uri())]) == newer
    cached = tmp_path / f"cache/cloudless/caddy/{TESTED_VERSION}/caddy"
    assert find_caddy(environ, releases=[tested]) == cached == find_caddy(environ, releases=())
    assert find_caddy(environ | {"CLOUDLESS_CADDY_BIN": str(newer)}) == newer


def test_the_tested_version_on_the_path_needs_no_download(tmp_path, environ):
    installed = program(tmp_path / "bin", TESTED_VERSION)
    assert find_caddy(environ, releases=[release(tmp_path, TESTED_VERSION)]) == installed
    assert not (tmp_path / "cache").exists()


def test_only_an_untested_version_is_reported_and_only_as_a_warning():
    assert check_version(TESTED_VERSION, 42, 7) == check_version("", 42, 7) == check_version("2.11.99", 42, 7) == []
    (condition,) = check_version("2.12.0", 42, 7)
    assert (condition.kind, condition.warning) == ("proxy-version-untested", True)
    assert f"Caddy 2.12.0 instead of the tested version {TESTED_VERSION}" in condition.message
    assert "`kill 42`" in condition.fix
    assert check_version("2.11.1", 42, 7)[0].fix == "Run `cloudless upgrade`."


def test_a_newer_patch_release_is_preferred_unless_it_has_failed(tmp_path, environ):
    cached = find_caddy(environ, releases=[release(tmp_path, TESTED_VERSION)])
    patched = program(tmp_path / "bin", "2.11.99")
    assert find_caddy(environ, releases=()) == patched
    assert find_caddy(environ, releases=(), failed_version="2.11.99") == cached
