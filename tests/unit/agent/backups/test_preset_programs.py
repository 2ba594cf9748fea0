"""A preset is refused if the image lacks its dump program."""

import subprocess

from cloudless.agent.backups.presets import build_check_command
from cloudless.core.backups.volumes.presets import PRESETS


def test_a_missing_dump_program_is_an_obstacle(tmp_path):
    (tmp_path / "mariadb").symlink_to("/bin/true")
    (tmp_path / "tr").symlink_to("/usr/bin/tr")
    command = build_check_command(PRESETS["mysql"], [])
    result = subprocess.run(command, env={"PATH": str(tmp_path)}, capture_output=True, text=True, check=True)
    assert result.stdout == "obstacle the image contains neither mariadb-dump nor mysqldump\n"
