"""The search for etcdutl reports why it rejects a candidate."""

from types import SimpleNamespace

import pytest

from cloudless.errors import ToolMissing
from cloudless.etcd import etcdutl
from cloudless.etcd.version_policy import Version


def search(directory, restore_help):
    tool = directory / "etcdutl"
    tool.write_text(f'#!/bin/sh\n[ "$1" = version ] && echo "etcdutl version: 3.5.30" && exit\n{restore_help}\n')
    tool.chmod(0o755)
    binary = SimpleNamespace(path=directory / "etcd", version=Version(3, 5, 30))
    return etcdutl.find_etcdutl(binary, {"PATH": str(directory), "HOME": str(directory)})


def test_the_tool_beside_etcd_is_found(tmp_path):
    assert search(tmp_path, "echo --bump-revision") == tmp_path / "etcdutl"


def test_a_slow_tool_is_not_reported_as_an_unsupported_version(tmp_path, monkeypatch):
    monkeypatch.setattr(etcdutl, "_TIMEOUT_S", 0.1)
    with pytest.raises(ToolMissing, match=r"etcdutl did not respond within 0\.1 s"):
        search(tmp_path, "exec sleep 30")
