"""The setup that `test_restores` shares with other test modules."""

from dataclasses import replace

from cloudless.core.backups.restores.requests import cancel_restore
from tests.unit.core.backups.restores.restores import NAME
from tests.unit.core.orchestration.volumes_fixtures import DATA

REF = ("default", NAME)
LOG = replace(DATA, name="log", mount_path="/log")


def cancel(stage, name=NAME):
    stage.store(*filter(None, [cancel_restore(stage.view, "default", name)]))
