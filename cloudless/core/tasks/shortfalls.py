"""The features whose lack a list of nodes warns of. Apart from `node_features`, so that a list loads no model."""

from __future__ import annotations

from collections.abc import Mapping

LIMIT_CPU, LIMIT_MEMORY = "limit-cpu", "limit-memory"
BE_REACHED = "be-reached"
"""Had by every node that does not say that it cannot."""


def find_shortfall(unable: Mapping[str, str]) -> str:
    """Return why a node cannot limit memory although it limits the rest, "" if that is not so.

    Its operator expects that it can. One that can limit nothing has an agent without the right to, by choice.
    """
    return unable.get(LIMIT_MEMORY, "") if LIMIT_CPU not in unable else ""
