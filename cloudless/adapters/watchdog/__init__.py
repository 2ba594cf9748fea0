"""Enforce `stopAfter` timeouts and volume fences even if the agent hangs or has crashed. See `client`."""

from cloudless.adapters.watchdog.client import FenceWatchdog, Watchdog

__all__ = ["FenceWatchdog", "Watchdog"]
