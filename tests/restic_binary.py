"""The marker for tests that run restic, which `scripts/install-test-packages` installs."""

import shutil

import pytest

needs_restic = (
    pytest.mark.system
    if shutil.which("restic")
    else pytest.mark.skip(reason="needs restic; run scripts/install-test-packages")
)
