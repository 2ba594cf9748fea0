"""The former location of `StandbyContext`."""

from cloudless.coordinator.standbys.context import StandbyContext

__all__ = ["StandbyContext"]
