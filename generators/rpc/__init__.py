"""The code generator that `scripts/proto` runs.

The RPC options become Python tables and are removed from the descriptors, so no process spends time or memory on
parsing them.
"""
