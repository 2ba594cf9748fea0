"""The setup that `test_compose_config` shares with other test modules."""

from __future__ import annotations

import shutil
import subprocess

import pytest


@pytest.fixture(scope="module")
def compose():
    for program, *words in (["docker-compose"], ["docker", "compose"]):
        if path := shutil.which(program):
            asked = subprocess.run([path, *words, "config", "--help"], capture_output=True, text=True, check=False)
            if "--no-env-resolution" in asked.stdout:  # older ones read some corners otherwise
                return [path, *words]
    pytest.skip("needs a recent Docker Compose")
