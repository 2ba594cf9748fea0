"""Decide whether a list of risks stops a command, needs an answer, or only causes warnings."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from functools import cache, partial

from cloudless.client.compose.deployed_project import list_volumes
from cloudless.client.compose.hooks import Confirmation, Hooks
from cloudless.client.progress import warn
from cloudless.client.transport.read_cache import forget_reads
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.safeguards.risk import Risk, RiskKind, build_risk_error, select_blocking


class RiskReview:
    """The decisions of one command. A risk that has been reviewed once is not reported again.

    `confirm_risks` is the setting of the Compose file, if the command reads one.
    """

    def __init__(
        self, client: Client, hooks: Hooks, namespace: str, accepted: Collection[str], *, confirm_risks: bool = True
    ) -> None:
        self._client = client
        self._hooks = hooks
        self._namespace = namespace
        self._accepted = frozenset(accepted)
        self._confirm_risks = confirm_risks
        self._reviewed: set[Risk] = set()

    def show(self, risks: Iterable[Risk]) -> None:
        """Report the risks of a plan."""
        for risk in risks:
            warn(str(risk) if risk.kind in self._accepted else self._describe(risk))

    def confirm(self, risks: Iterable[Risk], accepted: Collection[RiskKind] = ()) -> None:
        """Return if the command may continue. Raises Conflict, or whatever the hook raises for a refusal.

        `accepted` adds to the kinds that the user has accepted.
        """
        kinds = self._accepted.union(accepted)
        new = [risk for risk in dict.fromkeys(risks) if risk not in self._reviewed]
        self._reviewed.update(new)
        for risk in new:
            if risk.kind in kinds:
                warn(f"{risk.problem} (accepted); {risk.remedy}")
        pending = [risk for risk in new if risk.kind not in kinds]
        if pending and self._hooks.is_interactive():
            self._ask(pending)
        elif pending:
            self._decide_unattended(pending)

    def _ask(self, risks: Sequence[Risk]) -> None:
        read_volumes = cache(partial(list_volumes, self._client))
        volumes = (read_volumes(namespace).get(name) for risk in risks for namespace, name in risk.volumes)
        confirmation = Confirmation(
            namespace=self._namespace,
            problem="\n".join(risk.problem for risk in risks),
            question="Continue anyway?",
            details=[f"warning: {risk}" for risk in risks],
            volumes=[volume for volume in volumes if volume is not None],
        )
        self._hooks.confirm(self._client, confirmation)
        forget_reads()  # The cluster may have changed during the question.

    def _decide_unattended(self, risks: Sequence[Risk]) -> None:
        blocking = select_blocking(risks, confirm_risks=self._confirm_risks)
        for risk in risks:
            if risk not in blocking:
                warn(str(risk))
        if blocking:
            kinds = list(dict.fromkeys(risk.kind for risk in blocking))
            raise build_risk_error(blocking, self._hooks.describe_acceptance(kinds))

    def _describe(self, risk: Risk) -> str:
        return f"{risk}; to deploy anyway, {self._hooks.describe_acceptance([risk.kind])}"
