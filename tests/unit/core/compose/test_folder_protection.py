"""The `x-cloudless` settings of a named volume also apply to a writable relative path."""

from tests.unit.core.compose.converting import Converted

MOUNT = "{type: bind, source: ./db, target: /db, read_only: READ_ONLY, x-cloudless: {protect: {failover: auto}}}"


def convert(tmp_path, *, read_only):
    text = f"services: {{db: {{image: x, volumes: [{MOUNT.replace('READ_ONLY', read_only)}]}}}}"
    return Converted(tmp_path, text, ["db/file"])


def test_a_writable_path_can_declare_a_standby(tmp_path):
    (mount,) = convert(tmp_path, read_only="false")["db"]["volumes"]
    assert (mount["claim"], mount["protect"]) == ("dir-db-ac4780", {"failover": "auto"})


def test_a_read_only_path_has_no_volume_to_protect(tmp_path):
    (reason,) = convert(tmp_path, read_only="true").said("refused").values()
    assert "cannot protect an absolute or read-only path" in reason
