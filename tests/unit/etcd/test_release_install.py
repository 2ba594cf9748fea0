"""Official releases: which one is taken, how it arrives over bad networks, and where it is kept."""

from __future__ import annotations

import errno
import hashlib
import io
import os
import platform
import random
import tarfile
from contextlib import closing
from pathlib import Path

import pytest

from cloudless.etcd import cache
from cloudless.etcd.apt_fetch import FetchFailed
from cloudless.etcd.binary_lookup import EtcdNotFound, SearchOptions, find
from cloudless.etcd.known_releases import RELEASES, NoRelease, Release, choose_release, find_architecture, get_release
from cloudless.etcd.progress import create_line_reporter
from cloudless.etcd.release_install import fetch_best_release, import_file
from cloudless.etcd.version_policy import Version, assess_version
from tests.unit.etcd.release_server import ReleaseServer, make_certificate

PROGRAM = b"#!/bin/sh\necho 'etcd Version: 3.5.33'\n#" + random.Random(1).randbytes(100_000).hex().encode() + b"\n"
MACHINE = platform.machine()


@pytest.fixture(scope="module")
def archive():
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as tar:
        for name in ("etcd", "etcdutl"):
            entry = tarfile.TarInfo(f"etcd-v3.5.33-linux-amd64/{name}")
            entry.size = len(PROGRAM)
            tar.addfile(entry, io.BytesIO(PROGRAM))
    return packed.getvalue()


@pytest.fixture
def release(archive, monkeypatch):
    made = Release(Version(3, 5, 33), find_architecture(MACHINE), hashlib.sha256(archive).hexdigest())
    monkeypatch.setattr("cloudless.etcd.known_releases.RELEASES", (made,))
    monkeypatch.setattr("cloudless.etcd.download._RETRY_DELAY_S", 0)
    return made


@pytest.fixture
def server(release, archive):
    made = ReleaseServer()
    made.files["/v3.5.33/" + release.file_name] = archive
    yield made
    made.close()


def environ(tmp_path, **more):
    return {"PATH": str(tmp_path / "nothing"), "XDG_CACHE_HOME": str(tmp_path / "xdg"), **more}


# --- which one ---


def test_each_release_is_fit_and_has_a_checksum_for_both_architectures():
    assert {assess_version(release.version).verdict.value for release in RELEASES} == {"ok"}
    assert len({release.sha256 for release in RELEASES}) == len(RELEASES)
    assert {len(bytes.fromhex(release.sha256)) for release in RELEASES} == {32}
    assert {(release.version, "arm64") for release in RELEASES} == {
        (release.version, release.architecture.replace("amd64", "arm64")) for release in RELEASES
    }


@pytest.mark.parametrize(
    ("last_run", "chosen"),
    [
        (None, "3.5.33"),
        (Version(3, 4, 45), "3.5.33"),
        (Version(3, 5, 16), "3.5.33"),
        (Version(3, 5, 40), "3.5.33"),  # a later patch than is known: the same line, though 3.6 could follow
        (Version(3, 6, 2), "3.6.14"),
        (Version(3, 7, 1), "3.6.14"),
    ],
)
def test_new_data_gets_the_release_series_that_all_clusters_can_upgrade_from_and_old_data_keeps_its_series(
    last_run, chosen
):
    release = choose_release("x86_64", last_run)
    assert str(release.version) == chosen
    assert release.address("https://mirror.test/etcd/") == (
        f"https://mirror.test/etcd/v{chosen}/etcd-v{chosen}-linux-amd64.tar.gz"
    )


def test_data_that_nothing_here_can_follow_get_no_release():
    with pytest.raises(NoRelease, match=r"is compatible with etcd 3\.9\.0"):
        choose_release("x86_64", Version(3, 9, 0))


def test_every_name_of_a_processor_is_known_or_explained():
    assert [find_architecture(name) for name in ("x86_64", "aarch64", "arm64", "armv8l")] == ["amd64"] + ["arm64"] * 3
    for machine in ("armv7l", "armv6l"):
        with pytest.raises(NoRelease, match=r"32-bit ARM.*64-bit Raspberry Pi OS"):
            find_architecture(machine)
    with pytest.raises(NoRelease, match="riscv64"):
        find_architecture("riscv64")
    with pytest.raises(
        NoRelease,
        match=r"no known checksum for etcd 3\.5\.31; the known versions are 3\.5\.30, 3\.5\.32, 3\.5\.33, 3\.6\.14",
    ):
        get_release("aarch64", Version(3, 5, 31))


# --- how it arrives ---


def test_a_machine_without_apt_gets_the_official_release_from_a_mirror(server, tmp_path):
    told = []
    search = SearchOptions(
        environ=environ(tmp_path, CLOUDLESS_ETCD_RELEASE_URL=server.url), report=create_line_reporter(told.append)
    )
    found = find(search)
    assert (found.version, found.source) == (Version(3, 5, 33), "release")
    assert found.path == tmp_path / "xdg/cloudless/etcd/3.5.33/bin/etcd"
    assert found.path.with_name("etcdutl").exists()
    assert told == [f"downloading etcd 3.5.33 from {server.url.removeprefix('http://')}", "unpacking etcd"]
    assert [path.name for path in (tmp_path / "xdg/cloudless/etcd").iterdir() if path.name != ".lock"] == ["3.5.33"]
    find(SearchOptions(environ=search.environ, force_fetch=True))
    assert len(server.asked) == 1, "what is there is not downloaded again"


def test_an_interrupted_download_resumes_where_it_stopped(server, tmp_path, archive):
    server.breaks += [1000, 70_000]
    server.answers += [503]
    fetch_best_release(tmp_path / "cache", {"CLOUDLESS_ETCD_RELEASE_URL": server.url})
    assert [headers.get("range") for _, headers in server.asked] == [None, None, "bytes=1000-", "bytes=70000-"]


def test_what_arrived_before_an_interruption_is_continued_unless_it_is_something_else(
    server, tmp_path, archive, release
):
    root = tmp_path / "cache"
    partial = root / f".partial-{release.sha256[:16]}"
    root.mkdir()
    partial.write_bytes(archive[:5000])
    fetch_best_release(root, {"CLOUDLESS_ETCD_RELEASE_URL": server.url})
    assert [headers.get("range") for _, headers in server.asked] == ["bytes=5000-"]
    other = tmp_path / "other"
    other.mkdir()
    (other / partial.name).write_bytes(b"x" * 5000)
    fetch_best_release(other, {"CLOUDLESS_ETCD_RELEASE_URL": server.url})
    assert [headers.get("range") for _, headers in server.asked[1:]] == ["bytes=5000-", None]


def test_a_file_with_another_content_is_not_unpacked(server, tmp_path, release):
    server.files["/v3.5.33/" + release.file_name] = b"a page that asks to sign in"
    with pytest.raises(FetchFailed, match="checksum mismatch"):
        fetch_best_release(tmp_path, {"CLOUDLESS_ETCD_RELEASE_URL": server.url})
    assert [path.name for path in tmp_path.iterdir()] == [".lock"]


@pytest.mark.parametrize("name", ["http_proxy", "HTTP_PROXY"])
def test_the_proxy_of_the_environment_is_asked(server, tmp_path, monkeypatch, name):
    monkeypatch.setenv(name, server.url.removeprefix("http://"))
    fetch_best_release(tmp_path, {"CLOUDLESS_ETCD_RELEASE_URL": "http://releases.test"})
    assert server.asked[0][0].startswith("http://releases.test/v3.5.33/")


@pytest.mark.parametrize("exempt", ["127.0.0.1", "127.0.0.0/8"])
def test_no_proxy_is_asked_for_a_mirror_that_no_proxy_names(server, tmp_path, monkeypatch, exempt):
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1")
    monkeypatch.setenv("NO_PROXY", f"example.test,{exempt}")
    fetch_best_release(tmp_path, {"CLOUDLESS_ETCD_RELEASE_URL": server.url})
    assert server.asked


def test_a_proxy_that_refuses_is_named_without_its_password(server, tmp_path, monkeypatch):
    place = server.url.removeprefix("http://")
    monkeypatch.setenv("HTTPS_PROXY", f"http://me:secret@{place}")
    with pytest.raises(FetchFailed, match=rf"releases\.test \(through the proxy {place}\).*407") as caught:
        fetch_best_release(tmp_path, {"CLOUDLESS_ETCD_RELEASE_URL": "https://releases.test"})
    assert "secret" not in str(caught.value)


def test_a_certificate_is_verified_also_through_a_proxy(server, tmp_path, monkeypatch):
    certificate = make_certificate(tmp_path / "certificate.pem")
    secure = ReleaseServer(certificate)
    secure.files = server.files
    proxy = ReleaseServer(tunnel=secure.port)
    try:
        with pytest.raises(FetchFailed, match=r"certificate is not trusted.*ca-certificates"):
            fetch_best_release(tmp_path / "cache", {"CLOUDLESS_ETCD_RELEASE_URL": secure.url})
        monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
        monkeypatch.setenv("https_proxy", proxy.url)
        fetch_best_release(tmp_path / "cache", {"CLOUDLESS_ETCD_RELEASE_URL": "https://releases.test"})
        assert [path for path, _ in proxy.asked] == ["releases.test:443"]
    finally:
        proxy.close()
        secure.close()


@pytest.mark.parametrize(("login", "header"), [("me:p%40ss", "Basic bWU6cEBzcw=="), ("token", "Basic dG9rZW46")])
def test_a_password_in_the_address_goes_to_the_mirror_and_not_where_it_redirects_to(
    server, tmp_path, release, login, header
):
    path = f"/v3.5.33/{release.file_name}"
    with closing(ReleaseServer()) as store:
        store.files["/store"] = server.files[path]
        server.redirects[path] = store.url + "/store"
        fetch_best_release(tmp_path, {"CLOUDLESS_ETCD_RELEASE_URL": server.url.replace("//", f"//{login}@")})
    assert [headers.get("authorization") for _, headers in server.asked + store.asked] == [header, None]


def test_a_netrc_file_is_ignored(server, tmp_path, monkeypatch):
    (tmp_path / "netrc").write_text("default login me password secret\n")
    monkeypatch.setenv("NETRC", str(tmp_path / "netrc"))
    fetch_best_release(tmp_path / "cache", {"CLOUDLESS_ETCD_RELEASE_URL": server.url})
    assert [headers.get("authorization") for _, headers in server.asked] == [None]


@pytest.mark.parametrize("proxy", ["socks5://me:secret@127.0.0.1:1", "http://me:secret@127.0.0.1:port"])
def test_an_unusable_proxy_is_named_without_its_password(server, tmp_path, monkeypatch, proxy):
    monkeypatch.setenv("http_proxy", proxy)
    monkeypatch.setenv("no_proxy", "example.test")
    with pytest.raises(FetchFailed, match=r"through the proxy 127\.0\.0\.1.*not a valid HTTP or HTTPS URL") as caught:
        fetch_best_release(tmp_path, {"CLOUDLESS_ETCD_RELEASE_URL": server.url})
    assert "secret" not in str(caught.value)


def test_a_mirror_can_be_a_directory(tmp_path, release, archive):
    file = tmp_path / "my mirror/v3.5.33" / release.file_name
    settings = {"CLOUDLESS_ETCD_RELEASE_URL": (tmp_path / "my mirror").as_uri()}
    with pytest.raises(FetchFailed, match=f"{file} cannot be read: No such file"):
        fetch_best_release(tmp_path / "cache", settings)
    file.parent.mkdir(parents=True)
    file.write_bytes(archive)
    assert fetch_best_release(tmp_path / "cache", settings)[0].read_bytes() == PROGRAM


def test_a_download_stops_at_the_size_limit(server, tmp_path, monkeypatch):
    monkeypatch.setattr("cloudless.etcd.download._SIZE_MAX_BYTES", 1000)
    with pytest.raises(FetchFailed, match="the file is larger than"):
        fetch_best_release(tmp_path, {"CLOUDLESS_ETCD_RELEASE_URL": server.url})


def test_a_server_that_does_not_answer_is_given_up_soon_and_once(tmp_path, release, monkeypatch):
    import socket

    monkeypatch.setattr("cloudless.etcd.binary_lookup._SHORT_RESPONSE_TIMEOUT_S", 0.05)
    monkeypatch.setattr("cloudless.etcd.binary_lookup.RESPONSE_TIMEOUT_S", 0.05)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        place = f"127.0.0.1:{silent.getsockname()[1]}"
        told = environ(tmp_path, CLOUDLESS_ETCD_RELEASE_URL=f"http://{place}")
        with pytest.raises(EtcdNotFound) as caught:
            find(SearchOptions(environ=told))
    assert [refusal.source for refusal in caught.value.refused] == ["PATH", "cache", "release", "apt"]
    assert f"{place} cannot be reached: no response within 0.05 s" in str(caught.value)
    assert caught.value.hint.startswith(
        "without internet access, run `cloudless etcd import FILE` to import an archive such as "
    )
    assert release.file_name in caught.value.hint


def test_a_missing_release_names_the_address_that_was_asked(server, tmp_path):
    server.files.clear()
    with pytest.raises(FetchFailed, match=rf"responded with 404 Not Found for {server.url}/v3\.5\.33/etcd-v3"):
        fetch_best_release(tmp_path, {"CLOUDLESS_ETCD_RELEASE_URL": server.url})


def test_an_address_that_is_none_is_named_with_its_setting(tmp_path, release):
    with pytest.raises(FetchFailed, match="CLOUDLESS_ETCD_RELEASE_URL must be a URL that starts with https://"):
        fetch_best_release(tmp_path, {"CLOUDLESS_ETCD_RELEASE_URL": "mirror.test/etcd"})


# --- files, and where they are kept ---


def test_an_archive_that_was_brought_along_is_taken_if_its_checksum_is_known_or_given(tmp_path, archive, release):
    file = tmp_path / "brought"
    file.write_bytes(archive)
    assert import_file(tmp_path / "cache", file)[1] == Version(3, 5, 33)
    program = tmp_path / "program"
    program.write_bytes(PROGRAM)
    own = hashlib.sha256(PROGRAM).hexdigest()
    with pytest.raises(FetchFailed, match=f"not a known official etcd release; its sha256 is {own}"):
        import_file(tmp_path / "other", program)
    with pytest.raises(FetchFailed, match="checksum mismatch"):
        import_file(tmp_path / "other", program, own[::-1])
    assert import_file(tmp_path / "other", program, own.upper())[0] == tmp_path / "other/3.5.33/bin/etcd"


def test_a_release_is_fetched_though_its_bare_program_was_imported(server, tmp_path):
    program = tmp_path / "etcd"
    program.write_bytes(PROGRAM)
    bare, version = import_file(tmp_path / "cache", program, hashlib.sha256(PROGRAM).hexdigest())
    assert not bare.with_name("etcdutl").exists()
    fetched, _ = fetch_best_release(
        tmp_path / "cache", environ(tmp_path, CLOUDLESS_ETCD_RELEASE_URL=server.url), version=version
    )
    assert fetched.with_name("etcdutl").exists()


def test_an_archive_for_another_processor_is_named_as_such(tmp_path, archive, monkeypatch):
    other = {"amd64": "arm64", "arm64": "amd64"}[find_architecture(MACHINE)]
    sha256 = hashlib.sha256(archive).hexdigest()
    monkeypatch.setattr("cloudless.etcd.known_releases.RELEASES", (Release(Version(3, 5, 33), other, sha256),))
    file = tmp_path / "brought"
    file.write_bytes(archive)
    with pytest.raises(FetchFailed, match=f"is built for {other}, but the architecture of this host is"):
        import_file(tmp_path / "cache", file)


def test_what_root_fetches_is_found_by_a_user_without_a_home(server, tmp_path, monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    fetched = find(SearchOptions(environ={"PATH": "/nowhere", "CLOUDLESS_ETCD_RELEASE_URL": server.url}))
    assert fetched.path.is_relative_to(cache.SYSTEM_ROOT)
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setattr(Path, "home", no_home)
    assert find(SearchOptions(environ={"PATH": "/nowhere"}, may_fetch=False)).path == fetched.path


def no_home():
    raise RuntimeError


def test_others_can_read_what_somebody_with_a_strict_umask_fetched(server, tmp_path):
    before = os.umask(0o077)
    try:
        path, _ = fetch_best_release(tmp_path / "new/etcd", {"CLOUDLESS_ETCD_RELEASE_URL": server.url})
    finally:
        os.umask(before)
    folders = [path, *path.parents]
    assert {folder.stat().st_mode & 0o055 for folder in folders[: folders.index(tmp_path)]} == {0o055}


def test_a_full_disk_is_named_and_gets_back_what_was_taken(server, tmp_path, monkeypatch):
    def no_room(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr("cloudless.etcd.release_install._unpack", no_room)
    with pytest.raises(FetchFailed, match=f"the disk that contains {tmp_path} is full"):
        fetch_best_release(tmp_path, {"CLOUDLESS_ETCD_RELEASE_URL": server.url})
    assert [path.name for path in tmp_path.iterdir()] == [".lock"]


def test_a_cache_that_cannot_be_written_is_a_reason_among_others(server, tmp_path):
    (tmp_path / "xdg").write_text("a file where the folder should be")
    with pytest.raises(EtcdNotFound, match=r"release: cannot write to .*xdg/cloudless/etcd: Not a directory"):
        find(SearchOptions(environ=environ(tmp_path, CLOUDLESS_ETCD_RELEASE_URL=server.url)))
