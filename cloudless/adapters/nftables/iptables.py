"""Get the connections that our table has steered through the filter chains of iptables.

A packet has to pass every table, so ours cannot accept what Docker or ufw drop by default. Each chain that may drop
gets one rule: after those that a person has put there, before the one that ends the chain for everybody.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress

from cloudless.adapters.nftables.programs import run_program
from cloudless.core.network.kernel.ruleset import MARK

_CHAINS = ("DOCKER-USER", "FORWARD", "INPUT")
_RULE = f"-m connmark --mark {MARK:#x}/{MARK:#x} -m comment --comment cloudless -j ACCEPT"
_ENDING = re.compile(r"-j (RETURN|DROP|REJECT|ufw-after-)")
_WAIT = ("-w", "5")


def list_rules() -> list[str] | None:
    """Return the filter table as `iptables -S` prints it, None if it cannot be had."""
    with suppress(OSError):
        return run_program("iptables", *_WAIT, "-S").splitlines()
    return None


def add_passes(listed: Sequence[str]) -> None:
    """Add our rule where it is missing, or comes too late."""
    for chain in _CHAINS:
        rules = [line.removeprefix(f"-A {chain} ") for line in listed if line.startswith(f"-A {chain} ")]
        end = next((index for index, rule in enumerate(rules) if _ENDING.match(rule)), len(rules))
        may_drop = rules or f"-P {chain} DROP" in listed or f"-N {chain}" in listed
        if may_drop and _RULE not in rules[:end]:
            run_program("iptables", *_WAIT, "-I", chain, str(end + 1), *_RULE.split())


def remove_passes() -> None:
    for line in list_rules() or ():
        if line.endswith(_RULE):
            run_program("iptables", *_WAIT, "-D", *line.split()[1:])
