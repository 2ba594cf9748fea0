"""Images: a login as it is now, and an engine's word that a pull failed."""

from __future__ import annotations

import asyncio
import base64
import json
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import docker
import pytest

from cloudless.adapters.docker.images import credential_helper, image_puller
from cloudless.adapters.docker.images.image_puller import Images
from cloudless.adapters.docker.images.registry_auth import RegistryAuth
from cloudless.core.model import ImagePullPolicy
from cloudless.errors import ImageMissing, TemporaryError
from cloudless.ports import ImageLogin
from tests.harness.virtual_time import skip_time
from tests.waiting import NEVER_S, has_exited, until


def log_in(directory: Path, password: str) -> None:
    login = base64.b64encode(f"ci:{password}".encode()).decode()
    (directory / "config.json").write_text(json.dumps({"auths": {"registry.example.com": {"auth": login}}}))


def test_a_renewed_login_counts_from_the_next_pull_on(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setattr(image_puller, "request_stream", lambda *_, headers, **__: headers["X-Registry-Auth"])
    log_in(tmp_path, "first")
    client = docker.APIClient(base_url="unix:///nowhere", version="1.41")
    for password in ("first", "second"):
        log_in(tmp_path, password)
        header: Any = image_puller._request_pull(client, "registry.example.com/web:1", 1.0)
        assert json.loads(base64.urlsafe_b64decode(header))["password"] == password


async def test_a_cluster_login_takes_precedence_over_a_node_login(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setattr(image_puller, "request_stream", lambda *_, headers, **__: headers["X-Registry-Auth"])
    log_in(tmp_path, "of the node")
    client = docker.APIClient(base_url="unix:///nowhere", version="1.41")
    config = await build_config(ImageLogin(registry="registry.example.com", username="ci", password="of the cluster"))
    header: Any = image_puller._request_pull(client, "registry.example.com/web:1", 1.0, config)
    assert json.loads(base64.urlsafe_b64decode(header)) == {
        "serveraddress": "registry.example.com", "username": "ci", "password": "of the cluster",
    }  # fmt: skip


def write_helper(directory: Path, lines: str) -> None:
    program = directory / "docker-credential-cloud"
    program.write_text(f"#!/bin/sh\n{lines}\n")
    program.chmod(0o755)


@pytest.fixture
def helpers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a directory whose programs are found."""
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    return tmp_path


async def build_config(login: ImageLogin) -> dict[str, str]:
    return (await RegistryAuth(1).build_config(login)).fields


async def test_a_helper_of_the_node_is_asked_for_the_login_of_now(helpers: Path) -> None:
    login = ImageLogin(registry="docker.io", helper="cloud")
    with pytest.raises(
        ImageMissing,
        match="requires the credential helper docker-credential-cloud, which is not installed on this node",
    ):
        await build_config(login)
    write_helper(helpers, """read server; echo "{\\"Username\\": \\"$1\\", \\"Secret\\": \\"$server\\"}" """)
    address = "https://index.docker.io/v1/"
    assert await build_config(login) == {"serveraddress": address, "username": "get", "password": address}
    write_helper(helpers, """echo '{"Username": "<token>", "Secret": "t0"}'""")
    assert await build_config(login) == {"serveraddress": address, "identitytoken": "t0"}


@pytest.mark.parametrize(
    ("lines", "words"),
    [
        ("echo 'no role is attached'; exit 1", "no role is attached"),
        ("echo 'no such command' >&2; exit 1", "no such command"),
        ("exit 3", "exit code 3"),
        ("echo tiger", "output must be a JSON object"),
        ("printf '%030000d' 0 | tr 0 '['", "output must be a JSON object"),
        ("exec yes tiger", "the helper's output exceeds the limit of 65536 bytes"),
        ("exec yes tiger >&2", "the helper's output exceeds the limit of 65536 bytes"),
        pytest.param(
            f"exec '{sys.executable}' -c 'import fcntl, os; "
            "fcntl.fcntl(1, fcntl.F_SETPIPE_SZ, 1 << 19); os.write(1, bytes(1 << 22))'",
            "the helper's output exceeds the limit of 65536 bytes",
            id="output-fills-the-read-buffer",
        ),
    ],
)
async def test_a_helper_that_fails_is_tried_again(helpers: Path, lines: str, words: str) -> None:
    write_helper(helpers, lines)
    with pytest.raises(TemporaryError, match=words) as caught:
        await build_config(ImageLogin(registry="ghcr.io", helper="cloud"))
    assert len(str(caught.value)) < 500


async def test_nothing_is_left_of_a_helper_that_hangs(helpers: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(credential_helper, "HELPER_TIMEOUT_S", NEVER_S)
    write_helper(helpers, f"read registry; sleep 600 & echo $! >{helpers}/pid; : >{helpers}/started; wait")
    building = asyncio.create_task(build_config(ImageLogin(registry="ghcr.io", helper="cloud")))
    await until((helpers / "started").exists)
    skip_time(NEVER_S)
    with pytest.raises(TemporaryError, match="the helper did not finish within 3600 s"):
        await building
    await until(lambda: has_exited(int((helpers / "pid").read_text())))


class RefusingEngine:
    """Notes the passwords that it is given, and refuses all but one."""

    class limits:
        pulls_max = 1
        pull_silence_s = progress_period_s = 1.0

    def __init__(self, good: str) -> None:
        self.good = good
        self.on_image_added = lambda: None
        self.given: list[str] = []

    @asynccontextmanager
    async def stream(self, ask: Any, _: Any) -> AsyncIterator[Any]:
        self.given.append(ask(docker.APIClient(base_url="unix:///nowhere", version="1.41")))

        async def answer() -> AsyncIterator[dict[str, Any]]:
            yield {"status": "done"} if self.given[-1] == self.good else {"error": "unauthorized"}

        yield answer()


async def test_while_a_login_cannot_be_renewed_the_last_one_is_used(
    helpers: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        image_puller,
        "request_stream",
        lambda *_, headers, **__: json.loads(base64.b64decode(headers["X-Registry-Auth"]))["password"],
    )
    engine: Any = RefusingEngine("t0")
    kept, login = Images(engine), ImageLogin(registry="ghcr.io", helper="cloud")
    write_helper(helpers, """echo '{"Username": "ci", "Secret": "t0"}'""")
    await kept.ensure("ghcr.io/web:1", ImagePullPolicy.ALWAYS, print, login)
    write_helper(helpers, "echo 'the cloud is away'; exit 1")
    await kept.ensure("ghcr.io/web:1", ImagePullPolicy.ALWAYS, print, login)
    assert engine.given == ["t0", "t0"]
    engine.good = "t1"
    with pytest.raises(TemporaryError, match="the cloud is away"):
        await kept.ensure("ghcr.io/web:1", ImagePullPolicy.ALWAYS, print, login)


@pytest.mark.parametrize(
    ("message", "fault"),
    [
        ({"errorDetail": {"message": "denied"}}, "denied"),
        ({"errorDetail": {"message": "denied"}, "error": "old"}, "denied"),
        ({"error": "old"}, "old"),
        ({"status": "Downloading"}, ""),
    ],
)
def test_a_pull_that_failed_is_known_by_either_field(message: dict[str, Any], fault: str) -> None:
    assert image_puller._find_error(message) == fault


async def test_a_name_that_nobody_can_serve_is_not_asked_for() -> None:
    class NoEngine:
        class limits:
            pulls_max = 1

    with pytest.raises(
        ImageMissing,
        match=r"cannot pull image .*Web:1: the image name must be lowercase",
    ):
        await Images(NoEngine()).ensure("Web:1", ImagePullPolicy.ALWAYS, print)  # type: ignore[arg-type]
