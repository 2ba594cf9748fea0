"""Clients for the examples that have an HTTPS route."""

from __future__ import annotations

import itertools
import os
import subprocess
import tempfile
import xmlrpc.client
from http import HTTPStatus
from typing import Any
from urllib.parse import urlsplit

import requests
import yaml

from tests.faults.apps.application import Application, retry
from tests.faults.apps.project import CONNECT_TIMEOUT_S, PASSWORD, RESPONSE_TIMEOUT_S, USER, Project
from tests.faults.hosts.root_image import SSH_KEY

_EMAIL = "app@example.com"


def _build_attachment(record: str) -> bytes:
    return f"{record}\n".encode() * 20_000


def _has_attachment(project: Project, record: str, path: str, token: str = "") -> bool:
    try:
        return project.request("GET", path, token).content == _build_attachment(record)
    except requests.HTTPError as error:
        if error.response.status_code != HTTPStatus.NOT_FOUND:
            raise
        return False


class WordPress(Application):
    """A record is a post with an uploaded file."""

    is_released_under_load = True

    def install(self) -> None:
        super().install()
        retry(lambda: self.project.request("GET", "/wp-admin/install.php"))
        form = {"weblog_title": "Blog", "user_name": USER, "admin_email": _EMAIL, "blog_public": 0}
        form |= {"admin_password": PASSWORD, "admin_password2": PASSWORD}
        self.project.request("POST", "/wp-admin/install.php?step=2", data=form)

    def write(self, record: str) -> None:
        file = {"name": f"{record}.txt", "type": "text/plain", "bits": _build_attachment(record)}
        path = urlsplit(self._call("wp.uploadFile", file)["url"]).path
        self._call("wp.newPost", {"post_title": record, "post_status": "publish", "post_excerpt": path})

    def read(self) -> set[str]:
        paths = {post["post_title"]: post["post_excerpt"] for post in self._call("wp.getPosts", {"number": 1000})}
        return {record for record, path in paths.items() if path and _has_attachment(self.project, record, path)}

    def _call(self, method: str, argument: dict[str, Any]) -> Any:
        body = xmlrpc.client.dumps((1, USER, PASSWORD, argument), method)
        (result,), _ = xmlrpc.client.loads(self.project.request("POST", "/xmlrpc.php", data=body).text)
        return result


class Gitea(Application):
    """A record is an issue, and a commit that is pushed over SSH. The SSH host key must never change."""

    _ISSUES = f"/repos/{USER}/records/issues"

    def install(self) -> None:
        super().install()
        retry(lambda: self.project.request("GET", "/api/healthz"))
        account = ("--admin", "--username", USER, "--email", _EMAIL, "--password", PASSWORD)
        self.project.run("compose", "exec", "-T", "-u", "git", "gitea", "gitea", "admin", "user", "create", *account)
        self._call("POST", "/user/keys", title="test", key=SSH_KEY.with_suffix(".pub").read_text())
        self._call("POST", "/user/repos", name="records", auto_init=True)

    def write(self, record: str) -> None:
        commit = f"git -c user.name={USER} -c user.email={_EMAIL} commit -m {record}"
        self._run_in_clone(f"head -c 100000 /dev/urandom >{record}; git add .; {commit}; git push")
        self._call("POST", self._ISSUES, title=record)

    def read(self) -> set[str]:
        pages = (self._call("GET", f"{self._ISSUES}?page={number}") for number in itertools.count(1))
        titles = {issue["title"] for page in itertools.takewhile(bool, pages) for issue in page}
        return titles.intersection(self._run_in_clone("git fsck; ls").split())

    def _call(self, method: str, path: str, **body: Any) -> Any:
        return self.project.request(method, f"/api/v1{path}", auth=(USER, PASSWORD), json=body or None).json()

    def _run_in_clone(self, script: str) -> str:
        ssh = f"ssh -F /dev/null -i {SSH_KEY} -o BatchMode=yes -o ConnectTimeout={CONNECT_TIMEOUT_S}"
        ssh += f" -o StrictHostKeyChecking=accept-new -o UserKnownHostsFile={self.project.directory}/known_hosts"
        with tempfile.TemporaryDirectory() as directory:
            result = subprocess.run(
                ["sh", "-ec", f"git clone -q ssh://git@{self.project.address}:2222/{USER}/records.git .; {script}"],
                cwd=directory,
                env={"PATH": os.environ["PATH"], "GIT_SSH_COMMAND": ssh},
                capture_output=True,
                text=True,
                timeout=RESPONSE_TIMEOUT_S,
            )
        assert result.returncode == 0, result.stderr
        return result.stdout


class Synapse(Application):
    """A record is a chat message with a media file. The first access token must stay valid."""

    _token = _room = ""

    def install(self) -> None:
        self._configure()
        super().install()
        retry(lambda: self.project.request("GET", "/health"))
        account = ("-c", "/data/homeserver.yaml", "--admin", "-u", USER, "-p", PASSWORD)
        self.project.run("compose", "exec", "-T", "synapse", "register_new_matrix_user", *account)
        # If the edit had been ignored, Synapse would use SQLite, and this table would not exist.
        self.project.run("compose", "exec", "-T", "db", "psql", "-U", "synapse", "-c", "select name from users")
        login = {"type": "m.login.password", "user": USER, "password": PASSWORD}
        self._token = self._call("POST", "client/v3/login", json=login)["access_token"]
        self._room = self._call("POST", "client/v3/createRoom", json={})["room_id"]

    def write(self, record: str) -> None:
        upload = self._call("POST", "media/v3/upload", data=_build_attachment(record))
        message = {"msgtype": "m.file", "body": record, "url": upload["content_uri"]}
        self._call("PUT", f"client/v3/rooms/{self._room}/send/m.room.message/{record}", json=message)

    def read(self) -> set[str]:
        events = self._call("GET", f"client/v3/rooms/{self._room}/messages?dir=b&limit=1000")["chunk"]
        files = (event["content"] for event in events if "url" in event["content"])
        # Synapse does not flush uploads, and never completes the download of a file that a power cut has truncated.
        files = (file for file in files if file["body"] not in self.unflushed)
        paths = {file["body"]: file["url"].replace("mxc://", "/_matrix/client/v1/media/download/") for file in files}
        return {record for record, path in paths.items() if _has_attachment(self.project, record, path, self._token)}

    def _configure(self) -> None:
        self.project.run("compose", "run", "--rm", "--no-deps", "synapse", "generate")
        path = self.project.directory / "files/homeserver.yaml"
        config = yaml.safe_load(path.read_text())
        config["database"] = {"name": "psycopg2", "args": {"host": "db", "user": "synapse", "dbname": "synapse"}}
        config["trusted_key_servers"] = []
        config["rc_message"] = {"per_second": 100, "burst_count": 100}
        path.write_text(yaml.safe_dump(config))

    def _call(self, method: str, path: str, **options: Any) -> Any:
        return self.project.request(method, f"/_matrix/{path}", self._token, **options).json()


class NodeRed(Application):
    """A record is a running flow that responds to HTTP requests."""

    def write(self, record: str) -> None:
        response = {"id": f"{record}-out", "type": "http response", "wires": []}
        request = {"id": record, "type": "http in", "method": "get", "url": f"/{record}", "wires": [[response["id"]]]}
        self.project.request("POST", "/flow", json={"label": record, "nodes": [request, response]})

    def read(self) -> set[str]:
        records = {node["id"] for node in self.project.request("GET", "/flows").json() if node["type"] == "http in"}
        for record in records:
            self.project.request("GET", f"/{record}")
        return records


class Django(Application):
    """A record is a note that the Celery worker has processed."""

    def install(self) -> None:
        self.project.pull_base_image("python:3.15-slim")
        super().install()

    def write(self, record: str) -> None:
        self.project.request("POST", "/", data={"text": record})

    def read(self) -> set[str]:
        return {note["text"] for note in self.project.request("GET", "/").json()["notes"] if note["words"] == 1}

    def read_stored(self) -> set[str]:
        """Celery runs a job at most once by default, so a worker's failure can leave a note unprocessed."""
        return {note["text"] for note in self.project.request("GET", "/").json()["notes"]}

    def repair(self) -> None:
        if not retry(self._has_damaged_queue):
            return
        print("    django: repairing the append-only file of Redis", flush=True)
        repair = "cp -a appendonlydir damaged && echo y | redis-check-aof --fix appendonlydir/appendonly.aof.manifest"
        self.project.run("compose", "stop", "redis")
        self.project.run("compose", "run", "--rm", "redis", "sh", "-c", repair)
        self.project.run("compose", "start", "redis")

    def _has_damaged_queue(self) -> bool:
        """Raise an error until Redis has either rejected its file or loaded it."""
        if "Bad file format" in self.project.run("compose", "logs", "redis"):
            return True
        assert "PONG" in self.project.run("compose", "exec", "-T", "redis", "redis-cli", "ping")
        return False
