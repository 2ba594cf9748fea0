"""The implementation of `cluster doctor` and `cluster debug`, which collect facts and print findings.

This package may import `output` and all lower layers. Start reading at `fact_collection`. The rules that
evaluate the facts are in `core.monitoring.doctor`.
"""
