"""The setup that `test_groups` shares with other test modules."""

from cloudless.core.monitoring.problem_groups.arrangement import arrange_problems


def arrange(shop, *problems):
    return arrange_problems(shop.view, problems, shop.now_ms)


def list_unsilenced(shop, *problems):
    return [listed.id for listed in arrange(shop, *problems) if not listed.silenced_until_ms]
