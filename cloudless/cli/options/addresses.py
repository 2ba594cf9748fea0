"""Parse the values of the `--address` and `--join-address` options."""

from __future__ import annotations

import click

from cloudless.core.cluster.seeds.seeds import parse_seeds
from cloudless.core.text.setting_parsers import read_enrol_addresses


def parse_api_addresses(texts: tuple[str, ...]) -> tuple[str, ...]:
    try:
        return tuple(str(seed) for seed in parse_seeds(",".join(texts)))
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--address") from error


def parse_join_addresses(texts: tuple[str, ...]) -> tuple[str, ...]:
    try:
        return read_enrol_addresses(",".join(texts))
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--join-address") from error
