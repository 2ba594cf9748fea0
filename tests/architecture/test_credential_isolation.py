"""The client library passes the CI credential neither to child processes nor to Compose interpolation."""

from __future__ import annotations

import ast
import os

from cloudless.client.compose import docker_cli
from cloudless.client.compose.project_loader import load_project
from tests.architecture.tree import ROOT


def test_every_child_process_of_the_library_gets_an_explicit_environment():
    calls = {
        f"{path.relative_to(ROOT)}:{node.lineno}": {keyword.arg for keyword in node.keywords}
        for path in (ROOT / "cloudless" / "client").rglob("*.py")
        if "subprocess" in (source := path.read_text("utf-8"))
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Call) and ast.unparse(node.func).startswith("subprocess.")
    }
    assert calls
    assert [place for place, keywords in calls.items() if "env" not in keywords] == []


def test_docker_build_does_not_inherit_the_credential(tmp_path, monkeypatch):
    docker = tmp_path / "docker"
    docker.write_text(f'#!/bin/sh\necho "$OTHER,$CLOUDLESS_CREDENTIAL" > {tmp_path}/seen\n')
    docker.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.defpath}")
    monkeypatch.setenv("OTHER", "inherited")
    monkeypatch.setenv("CLOUDLESS_CREDENTIAL", "clci1.secret")
    docker_cli.build("web", [str(tmp_path)], "", {}, None)
    assert (tmp_path / "seen").read_text() == "inherited,\n"


def test_a_compose_file_cannot_read_the_credential(tmp_path, monkeypatch):
    file = tmp_path / "compose.yaml"
    file.write_text("name: shop\nservices: {web: {image: 'app:${CLOUDLESS_CREDENTIAL:-unset}'}}\n")
    monkeypatch.setenv("CLOUDLESS_CREDENTIAL", "clci1.secret")
    assert load_project([str(file)]).document["services"]["web"]["image"] == "app:unset"
