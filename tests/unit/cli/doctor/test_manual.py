"""The doctor's manual is what the table of findings says today."""

from __future__ import annotations

import re

import pytest

from cloudless.core.monitoring.doctor import KINDS
from generators.reference.doctor import write_manual
from tests.architecture.tree import ROOT
from tests.unit.cli.typed_commands import check_options


def test_the_manual_is_fresh() -> None:
    written = (ROOT / "docs" / "reference" / "doctor.md").read_text(encoding="utf-8")
    assert written == write_manual(), "write it anew: python -m generators.reference"


def test_every_finding_has_its_place() -> None:
    manual = write_manual()
    assert all(f"(ID `{code}`, " in manual for code in KINDS)
    assert "{" not in manual


def named_commands() -> list[str]:
    """Return each distinct `cloudless …` command that a finding suggests."""
    texts = [text for kind in KINDS.values() for text in (kind.cure, kind.why)]
    return sorted({command for text in texts for command in re.findall(r"`(cloudless [^`]+)`", text)})


@pytest.mark.parametrize("command", named_commands())
def test_a_suggested_command_exists(command: str) -> None:
    check_options(command)
