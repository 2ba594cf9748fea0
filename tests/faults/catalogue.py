"""Every fault this software promises something about: its number, what fails, and what happens then.

The list is the contract; the tests that carry a number (see `rig.scenario`) are the proof. A row that waits names the
feature without which its fault cannot happen here: it has no test, and a test for it fails until the row leaves
`_WAITING`.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Fault:
    """One row. `group` is a heading of the page; `waiting_for` is empty if the fault is tested."""

    number: int
    group: str
    what: str
    promise: str
    waiting_for: str = ""


_ROWS: tuple[tuple[str, tuple[tuple[int, str, str], ...]], ...] = (
    (
        "Process",
        (
            (1, "leader killed, with its etcd or alone", "another coordinator leads; tasks run on"),
            (2, "leader frozen past its lease", "it steps down; its late writes are refused"),
            (3, "etcd on the leader's host killed", "it is restarted; no acknowledged write is lost"),
            (4, "etcd frozen", "it is reported unhealthy; clients use another coordinator"),
            (5, "etcd crashes at every start", "restarts slow down; the cause is reported"),
            (6, "agent killed", "its tasks run on; the restarted agent adopts them"),
            (7, "agent frozen", "its tasks are replaced; once awake, it stops the old ones"),
            (8, "task killed", "it is restarted with back-off; its end is reported once"),
            (9, "leader killed in the middle of an operation", "the next leader completes or undoes it"),
            (10, "process id reused after a reboot", "the other program is neither adopted nor killed"),
        ),
    ),
    (
        "Network",
        (
            (11, "leader's host isolated", "the majority elects another; its late writes fail"),
            (12, "packets lost in one direction", "one leader remains, without endless elections"),
            (13, "etcd cut off from its peers", "its coordinator reports stale data; its agents move"),
            (14, "leader cut off from every etcd", "it steps down; another takes over"),
            (15, "agents cut off from all coordinators", "tasks run on; agents resynchronise afterwards"),
            (16, "agent reaches only a lagging coordinator", "it never gets older data than it has"),
            (17, "packets lost, reordered, or delayed by 200 ms", "everything is slower, nothing wrong"),
            (18, "connection falls silent (half-open TCP)", "both sides notice"),
            (19, "partition comes and goes every 2 s", "few elections; the cluster recovers"),
        ),
    ),
    (
        "Disk and time",
        (
            (20, "disk hangs under a leader", "leadership moves"),
            (21, "disk of one member full", "the others serve; it recovers with space"),
            (22, "etcd's quota used up", "reads work, writes are refused; the doctor's cure works"),
            (23, "member's data corrupted or truncated", "it refuses to start, or is replaced"),
            (24, "backup damaged", "restore refuses it"),
            (25, "one member's data deleted", "it joins anew in place of the old member"),
            (26, "data of two of three members deleted", "no empty cluster forms; a restore is requested"),
            (27, "old copy of a data directory restored", "it is detected; the member is replaced"),
            (28, "clock wrong by an hour or a day", "elections and time-outs are unaffected"),
            (29, "agent's disk full or read-only", "it reports this and starts no tasks"),
        ),
    ),
    (
        "Life of a cluster",
        (
            (30, "all processes killed at once", "every acknowledged write survives"),
            (31, "two of three coordinators down", "reads are marked stale or refused; writes fail in time"),
            (
                32,
                "two of three coordinators lost for good",
                "`cloudless cluster recover` restores it; tasks run on",
            ),
            (33, "member replaced under load", "quorum is kept"),
            (34, "removed member started again", "it ends with a clear message"),
            (35, "members' addresses change", "one by one, quorum is kept"),
            (36, "rolling upgrade with mixed versions", "no downtime"),
            (37, "cluster grows to five and shrinks to three", "writes go on"),
        ),
    ),
    (
        "Clients and load",
        (
            (38, "coordinator cut off past a compaction", "it reads everything afresh, deletions included"),
            (39, "client or agent reads too slowly", "memory stays bounded; it catches up"),
            (40, "all agents reconnect at once", "no lease is lost"),
            (41, "request repeated, reordered, or sent during failover", "one effect, the same answer"),
            (42, "answer lost after the commit", "a retry returns it"),
            (43, "oversized or malformed request", "a typed error; memory stays constant"),
            (44, "change too large for one transaction", "it is split safely, or refused up front"),
            (45, "task changes state 1,000 times per second", "changes are combined; nobody else is delayed"),
            (46, "stored value corrupted by hand", "it is ignored and reported; everything else works"),
        ),
    ),
    (
        "Security",
        (
            (47, "certificate expires, connected or not", "it is renewed, or the error names the way back"),
            (48, "certificate authorities rotated", "tasks run on; old certificates are refused"),
            (49, "token expired, revoked, reused, or for another role", "at most one join"),
            (50, "agent's certificate used for other calls or nodes", "denied and audited"),
            (51, "wrong CA hash when joining", "it stops before the token's secret is sent"),
            (52, "1,000 idle or slow TLS handshakes", "agents are unaffected"),
        ),
    ),
    (
        "Runtime",
        (
            (53, "Docker restarted", "each of its containers is started again, once"),
            (54, "Docker hangs", "only its own tasks become unknown"),
            (55, "port taken", "the start fails and names the port"),
            (56, "task ignores SIGTERM or leaves children", "the whole group is killed after the grace period"),
            (57, "second coordinator with the same directory or id", "it refuses to start"),
            (58, "coordinator frozen while it reconnects to its etcd", "it catches up by itself"),
            (59, "coordinator hangs", "it starts itself anew; its etcd runs on"),
            (60, "task with `stopAfter`: its agent killed, frozen, cut off, or paused", "never two copies run"),
            (61, "machine copied with its agent's identity", "the copy is kept out and starts nothing"),
            (
                62,
                "database updated, drained, cut off from power; cluster restored from a backup",
                "no committed row is missing, and never two servers have its data",
            ),
        ),
    ),
    (
        "Services",
        (
            (63, "a host outside tries tasks' ports", "only routes and published ports answer, on every node"),
            (
                64,
                "rolling update, drain, dead leader, agent restart and new route under load",
                "no request and no WebSocket is lost",
            ),
            (65, "node dies under load", "only requests that it was answering are lost"),
            (66, "all coordinators dead, and a node reboots", "names, service addresses and HTTPS go on"),
            (67, "network cut between two living nodes", "each node's proxy answers from the tasks that it reaches"),
            (
                68,
                "a node's disk is full, tasks move, and its agent crashes without coordinators",
                "its routes follow the tasks; no request is lost",
            ),
            (69, "node reboots with a damaged service map and no coordinator", "its tasks' ports stay closed"),
        ),
    ),
    (
        "Compose projects",
        (
            (70, "a running project moves in from Docker Compose, and is updated", "it has HTTPS and all its rows"),
            (71, "public Compose files are spread over three nodes", "services reach each other and have their files"),
            (
                72,
                "coordinator dies during a push; a node that holds the image dies",
                "the push goes on; the task starts elsewhere, and two nodes hold the image again",
            ),
        ),
    ),
)
_WAITING: dict[int, str] = {}
"""What a fault without a test waits for, by its number."""

FAULTS: tuple[Fault, ...] = tuple(
    Fault(number, group, what, promise, _WAITING.get(number, ""))
    for group, rows in _ROWS
    for number, what, promise in rows
)
BY_NUMBER = {fault.number: fault for fault in FAULTS}
