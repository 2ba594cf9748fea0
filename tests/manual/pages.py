"""The pages of the manual, and the paths that must stay valid because a release prints them."""

from tests.architecture.tree import ROOT

DOCS = ROOT / "docs"
PRINTED_BY_RELEASES = (
    "guides/notifications.md",
    "guides/recovery.md",
    "guides/upgrade.md",
    "reference/http.md",
    "reference/settings.md",
    "start/deploying.md",
)
"""Alerts also print the paths of the runbooks, which `tests/unit/monitoring` checks."""
MANUAL_PAGES = sorted(DOCS.rglob("*.md"))
