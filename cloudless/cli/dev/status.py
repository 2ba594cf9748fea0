"""Print the processes and cluster status of a dev cluster."""

from __future__ import annotations

import shutil
import sys
from dataclasses import dataclass
from pathlib import Path

import click

from cloudless.cli.dev.cluster_layout import HOST, CoordinatorPlan
from cloudless.cli.dev.processes import ProcessTable, rss_mb
from cloudless.cli.dev.tls_identities import load_credentials
from cloudless.cli.options.client_options import Options
from cloudless.cli.output.cluster_status import show_status
from cloudless.cli.output.formats import show_plain, show_table
from cloudless.client.operations.cluster.status import get_status
from cloudless.client.operations.tasks.queries import list_tasks
from cloudless.client.transport.sync_client import Client
from cloudless.errors import CloudlessError


@dataclass(frozen=True, slots=True)
class ProcessRow:
    """One row of the process table. `pid` is 0 if the process is not running."""

    name: str
    role: str
    pid: int
    rss_mb: float
    ports: dict[str, int]


def process_rows(table: ProcessTable) -> list[ProcessRow]:
    """Return a status table row for each dev cluster process. Each etcd process is listed after its coordinator."""
    running, rows = table.list_running(), []
    for plan in table.layout.plans:
        process = running.get(plan.name)
        pid = process.pid if process else 0
        coordinator = isinstance(plan, CoordinatorPlan)
        ports = {use: port for use, port in plan.ports.items() if not (coordinator and use in ("raft", "etcd"))}
        rows.append(ProcessRow(plan.name, "coordinator" if coordinator else "agent", pid, rss_mb(pid), ports))
        if isinstance(plan, CoordinatorPlan):
            etcd = table.find_etcd_process(plan.name)
            etcd_pid = etcd.pid if etcd else 0
            ports = {"raft": plan.raft_port, "client": plan.etcd_port}
            rows.append(ProcessRow(f"{plan.name}/etcd", "etcd", etcd_pid, rss_mb(etcd_pid), ports))
    return rows


def show(table: ProcessTable, options: Options) -> None:
    """Print the process table and the status of a dev cluster."""
    rows = process_rows(table)
    if options.output in ("json", "yaml"):
        plain = [
            {"name": r.name, "role": r.role, "pid": r.pid or None, "rssMb": round(r.rss_mb, 1), "ports": r.ports}
            for r in rows
        ]
        return show_plain(options, plain)
    cells = [
        [
            r.name,
            r.role,
            "up" if r.pid else "down",
            str(r.pid or "-"),
            f"{r.rss_mb:.0f}M" if r.pid else "-",
            " ".join(f"{use} {port}" for use, port in r.ports.items()),
        ]
        for r in rows
    ]
    show_table(options, ["NAME", "ROLE", "STATE", "PID", "RSS", "PORTS"], cells)
    click.echo()
    try:
        with Client(table.layout.api_addresses, 3.0, load_credentials(table.layout)) as client:
            show_status(options, get_status(client))
    except CloudlessError as error:
        click.echo(f"the cluster is not responding: {error.message}")


def next_steps(table: ProcessTable) -> str:
    """Return the endpoints and suggested commands to print after a dev cluster has started."""
    layout = table.layout
    scheme = "https" if layout.tls else "http"
    lines = ["", "endpoints" if layout.tls else "endpoints (no TLS, no authentication)"]
    for plan in layout.coordinators:
        lines.append(
            f"  {plan.name}  api {HOST}:{plan.api_port}  {scheme}://{HOST}:{plan.http_port}"
            f"  metrics {scheme}://{HOST}:{plan.metrics_port}/metrics"
        )
    lines += ["", "next steps"]
    if shutil.which("cloudless") is None:
        lines += [f"  . {Path(sys.executable).with_name('activate')}   # adds cloudless to the PATH"]
    lines += ["  cloudless cluster status", "  cloudless node list", "  cloudless console   # web console"]
    replicas = _replica_addresses(table)
    if replicas:
        lines += [f"  curl http://{replicas[0]}/   # send a request to a replica"]
    else:
        lines += ["  cloudless workload apply -f example:hello"]
    leader = "$(cloudless cluster leader -o name | cut -d/ -f2)"
    lines += [
        f"  {layout.command(f'kill {leader} --etcd')}   # kill the leader; restart it with `dev start NAME`",
        f"  {layout.command('drill --rounds 8')}   # inject faults and measure the recovery",
        f"  {layout.command('down')}",
    ]
    return "\n".join(lines)


def _replica_addresses(table: ProcessTable) -> list[str]:
    try:
        with Client(table.layout.api_addresses, 2.0, load_credentials(table.layout)) as client:
            tasks = list_tasks(client)
    except CloudlessError:
        return []
    return [f"{t.observed.host}:{port}" for t in tasks for port in t.observed.ports.values() if t.state == "RUNNING"]
