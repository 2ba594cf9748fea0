"""The feature table in ARCHITECTURE.md leads to every package of decisions and integrations."""

import re

from tests.architecture.tree import ROOT

SOURCE = ROOT / "cloudless"


def test_a_row_names_every_package_or_its_parent_or_one_of_its_modules():
    table = (ROOT / "ARCHITECTURE.md").read_text(encoding="utf-8").partition("| Feature | Decisions | Execution |")[2]
    named = {SOURCE / path for path in re.findall(r"`(\w+/[\w/]+)`", table)}
    modules = (path for layer in ("core", "adapters") for path in (SOURCE / layer).glob("*/**/*.py"))
    packages = {path.parent for path in modules if path.name != "__init__.py"}
    with_named_module = {path.parent for path in named if path.with_suffix(".py").exists()}
    missing = [package for package in packages - with_named_module if named.isdisjoint((package, *package.parents))]
    assert len(packages) > 50
    assert sorted(str(package.relative_to(SOURCE)) for package in missing) == []
