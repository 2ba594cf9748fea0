"""Reboot and retire hosts. These modules combine SSH commands with `client.operations.maintenance`."""
