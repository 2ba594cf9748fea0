"""The commands, links, paths and settings that the documentation mentions exist."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from cloudless.settings import known_settings
from generators.reference import commands as command_reference
from tests.architecture.tree import ROOT
from tests.manual.pages import DOCS, MANUAL_PAGES, PRINTED_BY_RELEASES
from tests.unit.cli.typed_commands import check_complete, check_options, commands_in_blocks, commands_in_prose

PAGES = [*sorted(ROOT.glob("*.md")), *MANUAL_PAGES, ROOT / "tests/README.md", *sorted(ROOT.glob("tests/results/*.md"))]
LISTED_PAGES = [page for page in MANUAL_PAGES if page.parent.name != "runbooks" or page.name == "README.md"]
"""The runbooks have their own index."""


def collect_commands(find: Callable[[str], set[str]]) -> list[str]:
    pages = [ROOT / "README.md", ROOT / "SECURITY.md", *LISTED_PAGES]
    return sorted({command for page in pages for command in find(page.read_text(encoding="utf-8"))})


def flatten_navigation(entry: Any) -> Iterator[str]:
    """Yield the page paths in an entry of the site's navigation, which is a path, a list or a titled section."""
    if isinstance(entry, str):
        yield entry
    else:
        for child in entry.values() if isinstance(entry, dict) else entry:
            yield from flatten_navigation(child)


@pytest.mark.parametrize("command", collect_commands(commands_in_blocks))
def test_a_command_in_a_code_block_is_valid(command: str) -> None:
    check_complete(command)


@pytest.mark.parametrize("command", collect_commands(commands_in_prose))
def test_a_command_that_is_mentioned_exists(command: str) -> None:
    check_options(command)


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_paths_and_links_in_a_page_exist(page: Path) -> None:
    text = page.read_text(encoding="utf-8")
    named = set(
        re.findall(
            r"(?<!/v1/)(?<!core/)(?<!client/)(?<!\"/)\b(?:docs|examples|scripts|compose|tests|protos)/\w[\w./-]*\w",
            text,
        )
    )
    assert [path for path in sorted(named) if not (ROOT / path).exists()] == []
    linked = set(re.findall(r"\]\(([^)#:]+)(?:#[^)]*)?\)", text))
    assert [path for path in sorted(linked) if not (page.parent / path).exists()] == []


@pytest.mark.parametrize("page", ["ARCHITECTURE.md", "CONTRIBUTING.md"])
def test_source_paths_in_a_page_exist(page: str) -> None:
    named = set(re.findall(r"`([a-z_]+/[\w./-]*)`", (ROOT / page).read_text(encoding="utf-8")))
    package = ROOT / "cloudless"
    roots = [ROOT, ROOT / "tests", package, *(package / name for name in ("core", "coordinator", "agent", "cli"))]
    found = {name for name in named for root in roots if (root / name).exists() or (root / f"{name}.py").exists()}
    assert sorted(named - found) == []


def test_the_manual_without_its_appendix_stays_short():
    pages = [page for page in MANUAL_PAGES if page.parent.name not in ("reference", "runbooks")]
    assert sum(len(page.read_text(encoding="utf-8").split()) for page in pages) <= 65_000


def test_the_index_lists_every_page() -> None:
    linked = re.findall(r"\]\(([^)#]+)\)", (DOCS / "README.md").read_text(encoding="utf-8"))
    listed = {(DOCS / link).resolve() for link in linked}
    assert [page for page in LISTED_PAGES if page not in listed] == [DOCS / "README.md"]


def test_the_site_navigation_lists_every_page_except_individual_runbooks() -> None:
    navigation = tomllib.loads((ROOT / "zensical.toml").read_text(encoding="utf-8"))["project"]["nav"]
    assert sorted(flatten_navigation(navigation)) == sorted(str(page.relative_to(DOCS)) for page in LISTED_PAGES)


def test_all_examples_use_the_same_api_version() -> None:
    files = [ROOT / "README.md", *DOCS.rglob("*.md"), *(ROOT / "examples").rglob("*.yaml")]
    versions = {
        (str(path.relative_to(ROOT)), version)
        for path in files
        for version in re.findall(r"""api_?[vV]ersion"?: *["']?([\w./-]+)""", path.read_text(encoding="utf-8"))
    }
    assert versions
    assert sorted((path, version) for path, version in versions if version != "cloudless/v1") == []


def test_the_settings_page_lists_exactly_the_known_settings() -> None:
    text = (DOCS / "reference" / "settings.md").read_text(encoding="utf-8")
    rows = "\n".join(line.split("|")[1] for line in text.splitlines() if line.startswith("| `"))
    named = {f"CLOUDLESS_{name}" for name in re.findall(r"`(?:CLOUDLESS)?_(\w+)`", rows)}
    assert named == known_settings()


@pytest.mark.extended
def test_the_pages_that_the_source_and_earlier_releases_name_exist() -> None:
    patterns = ("cloudless/**/*.py", "compose/**/*.yml", "console/src/**/*.js", "examples/*.yaml")
    texts = (path.read_text(encoding="utf-8") for pattern in patterns for path in ROOT.glob(pattern))
    named = {name for text in texts for name in re.findall(r"\bdocs/([\w/-]+\.md)", text)}
    assert [name for name in sorted({*named, *PRINTED_BY_RELEASES}) if not (DOCS / name).exists()] == []


def test_the_command_reference_is_current() -> None:
    is_current = (DOCS / "reference" / "commands.md").read_text(encoding="utf-8") == command_reference.render_page()
    assert is_current, "run `python -m generators.reference`"
