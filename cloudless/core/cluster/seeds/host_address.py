"""Describe a host whose IP address has changed. Agents, coordinators and the doctor use the same words."""

from __future__ import annotations

from dataclasses import dataclass

ADDRESS_GUIDE = "docs/guides/nodes.md#change-a-servers-ip-address"
ADDRESS_HINT = f"If a host's IP address has changed, follow {ADDRESS_GUIDE}"
"""The advice for a host that cannot be reached, and therefore cannot report a change."""


@dataclass(frozen=True, slots=True)
class AddressChange:
    """`needs_repair` is false if the process has detected the new address, and no setting contains the old one."""

    old: str
    new: str
    needs_repair: bool = True

    @property
    def message(self) -> str:
        outcome = "but cloudless still uses the old one" if self.needs_repair else "and the cluster uses the new one"
        return f"the host's IP address has changed from {self.old} to {self.new}, {outcome}"

    @property
    def fix(self) -> str:
        if self.needs_repair:
            return f"Give the host {self.old} again, or follow {ADDRESS_GUIDE} to switch to {self.new}."
        return f"Follow {ADDRESS_GUIDE} to update the DNS records, labels and firewall rules that contain {self.old}."
