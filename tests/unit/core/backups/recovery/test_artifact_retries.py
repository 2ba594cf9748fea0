"""The error of an artifact upload ends as soon as its retry stores one of the artifacts that had failed."""

import pytest

from cloudless.core.backups.recovery.state_backups import has_failed_upload, has_pending_upload, record_stored_artifact
from cloudless.core.model import StateBackupStatus

FAILED = StateBackupStatus(
    target="offsite",
    url="s3://bucket/prefix",
    missing_artifacts=("shop/a", "shop/b", "shop/new"),
    failed_artifacts=("shop/a", "shop/b"),
    artifact_error="node h1 does not respond",
)


@pytest.mark.parametrize(("stored", "is_failed"), [("shop/a", False), ("shop/new", True)])
def test_only_an_artifact_that_had_failed_ends_the_error(stored, is_failed):
    status = record_stored_artifact(FAILED, 1000, stored)
    assert has_failed_upload(status, "shop") == is_failed
    assert has_pending_upload(status, "shop") != is_failed
    assert bool(status.artifact_error) == is_failed
