"""A flood of distinct URLs does not make the agent's memory grow."""

from collections import Counter

from cloudless.core.network.route_health.traffic import PAGES_MAX, collect_responses


def test_the_limit_applies_across_batches_and_known_pages_are_still_counted():
    collected = Counter()
    for number in range(2 * PAGES_MAX):
        collect_responses(collected, {("home", 500): 2, (f"page-{number}", 404): 1})
    assert len(collected) == PAGES_MAX
    assert collected["home", 500] == 4 * PAGES_MAX
