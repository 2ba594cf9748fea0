"""The paths that the sandbox of a check command hides."""

from cloudless.adapters.volume_backups.sandbox import list_aliases


def test_the_data_directory_is_found_below_a_symlinked_host_path(tmp_path):
    (tmp_path / "opt").symlink_to("var/opt")
    hidden = [f"{tmp_path}/var/opt/agent", f"{tmp_path}/var/optional"]
    assert list_aliases(tmp_path / "opt", hidden) == [tmp_path / "opt/agent"]
