"""The setup that `test_services` shares with other test modules."""

from __future__ import annotations

OUTSIDE_BUDGET_S = 600
"""It is in the default run too, where it shares the processors."""
