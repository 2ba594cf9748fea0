"""Ask whether the original cluster is gone, so that a recovered cluster may take over its work.

The `--yes` option of a recovery does not answer these questions, because it confirms no fact.
"""

from __future__ import annotations

import click

from cloudless.cli.options.confirmation import offer

RESUME_QUESTION = (
    "Resuming runs scheduled jobs, writes to backup targets and network drives, and updates DNS records. "
    "Is the original cluster permanently shut down?"
)
_DNS_QUESTION = (
    "Only one cluster may update managed DNS records. Are the lost coordinators of the original cluster permanently "
    "shut down?"
)


def ask_to_resume() -> bool:
    return offer(RESUME_QUESTION, default=None)


def ask_to_resume_dns() -> bool:
    """Ask for a recovery of only the cluster state, which pauses nothing but DNS updates."""
    return offer(_DNS_QUESTION, default=None)


def show_dns_pause() -> None:
    click.echo(
        "If the cluster manages DNS records, it does not update them yet, and notifies you of that. Once the original "
        "coordinators are permanently shut down, run `cloudless cluster resume`."
    )
