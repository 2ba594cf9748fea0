"""Capture, store and transfer the snapshots of protected volumes.

The download of a snapshot is the only call that an agent accepts from another agent. It uses mutual TLS and needs a
single-use token. `btrfs receive` runs with the staging directory as its root and without access to devices.
"""
