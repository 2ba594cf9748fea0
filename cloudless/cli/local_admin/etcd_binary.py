"""Locate the etcd binary, and show progress if it has to be downloaded."""

from __future__ import annotations

from cloudless.cli.options.operating_system import require_linux
from cloudless.etcd.binary_lookup import EtcdBinary, SearchOptions, find
from cloudless.etcd.progress import report_to_stderr


def find_etcd() -> EtcdBinary:
    """Return an etcd binary that can run on this machine. Raises EtcdNotFound."""
    require_linux("starting etcd", hint="use a Linux host; `cloudless cluster snapshot verify --quick` needs no etcd")
    with report_to_stderr() as report:
        return find(SearchOptions(report=report))
