"""The layer law: the import-linter contracts in setup.cfg hold, and there are as many as we think."""

from __future__ import annotations

import ast
import configparser
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.architecture.tree import ROOT, python_files

CONTRACTS = set("layers cli thin client silent coordinator agent core backups adapters pure seams shipped".split())


@pytest.mark.extended
def test_all_import_contracts_hold() -> None:
    lint_imports = Path(sys.executable).with_name("lint-imports")
    done = subprocess.run(
        [lint_imports, "--config", "setup.cfg", "--no-cache"], cwd=ROOT, capture_output=True, text=True, check=False
    )
    broken = done.stdout.partition("Broken contracts")[2]
    assert done.returncode == 0, broken or done.stdout + done.stderr
    assert f"{len(CONTRACTS)} kept, 0 broken" in done.stdout


def test_no_contract_has_gone_missing() -> None:
    config = configparser.ConfigParser(interpolation=None)
    config.read(ROOT / "setup.cfg", encoding="utf-8")
    prefix = "importlinter:contract:"
    assert {name.removeprefix(prefix) for name in config.sections() if name.startswith(prefix)} == CONTRACTS


@pytest.mark.parametrize("package", ["agent", "coordinator", "core"])
def test_every_module_with_code_belongs_to_a_layer(package):
    config = configparser.ConfigParser(interpolation=None)
    config.read(ROOT / "setup.cfg", encoding="utf-8")
    names = re.findall(r"[\w.]+", config[f"importlinter:contract:{package}"]["layers"])
    layers = {ROOT.joinpath("cloudless", package, *name.split(".")) for name in names}
    for path in python_files(f"cloudless/{package}"):
        if layers.isdisjoint((path.with_suffix(""), *path.parents)):
            after_docstring = ast.parse(path.read_text(encoding="utf-8")).body[1:]
            assert not after_docstring, f"add {path} to a layer in setup.cfg"
