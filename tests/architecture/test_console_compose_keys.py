"""The console and the CLI give a field the same Compose key."""

from generators.reference.compose_keys import render_module
from tests.architecture.tree import ROOT


def test_the_console_has_the_compose_keys_of_the_cli():
    source = (ROOT / "console/src/changes/compose_key_table.js").read_text()
    assert '"env": "environment"' in source
    assert source == render_module(), "run `python -m generators.reference`"
