"""The setup that `test_collections` shares with other test modules."""

from datetime import UTC, datetime

NOON_MS, NOON = 1_800_014_400_000, datetime(2027, 1, 15, 12, tzinfo=UTC)
