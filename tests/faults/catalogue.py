"""The catalog of faults that cloudless tolerates, with the guaranteed behavior for each fault.

A test declares the numbers of the faults that it covers (see `rig.scenario`). If a fault cannot occur until some
feature is implemented, list the fault in `_WAITING`. Such a fault has no test, and any test for it fails until the
entry is removed from `_WAITING`.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Fault:
    """One row of tests/results/faults.md.

    `group` is the heading above the row. `what` describes the fault and has no final period, because the HTML report
    appends a colon. `promise` is the guaranteed behavior. `waiting_for` is empty if the fault is tested.
    """

    number: int
    group: str
    what: str
    promise: str
    waiting_for: str = ""


_ROWS: tuple[tuple[str, tuple[tuple[int, str, str], ...]], ...] = (
    (
        "Process failures",
        (
            (
                1,
                "The leading coordinator is killed, alone or together with its etcd member",
                "Another coordinator becomes the leader. Tasks keep running.",
            ),
            (
                2,
                "The leading coordinator is frozen until after its leadership lease has expired",
                "Another coordinator becomes the leader. When the old leader resumes, it steps down, and any writes "
                "that it still attempts as leader are rejected.",
            ),
            (
                3,
                "The etcd member on the host of the leading coordinator is killed",
                "The etcd member is restarted. No acknowledged write is lost.",
            ),
            (
                4,
                "The process of one etcd member is frozen",
                "The cluster reports the etcd member as unhealthy. Clients switch from the coordinator on that host "
                "to another coordinator.",
            ),
            (
                5,
                "An etcd member crashes every time it starts",
                "The etcd member is restarted with increasing delays, and cloudless reports the cause of the crash.",
            ),
            (
                6,
                "The agent process on a node is killed",
                "The tasks on the node keep running. After the agent restarts, it manages the same tasks again.",
            ),
            (
                7,
                "The agent process on a node is frozen",
                "The cluster starts replacement tasks on other nodes. When the agent resumes, it stops the original "
                "tasks.",
            ),
            (
                8,
                "The process or container of a task is killed",
                "The task is restarted after a delay that grows with each failure. Each exit of the task is reported "
                "exactly once.",
            ),
            (
                9,
                "The leading coordinator is killed in the middle of an operation, such as a node drain",
                "The new leader either completes the interrupted operation or rolls it back.",
            ),
            (
                10,
                "After a reboot, an unrelated program gets the process ID that a task or an etcd member had before",
                "cloudless does not mistake the program for its own process, so it neither manages nor kills the "
                "program.",
            ),
        ),
    ),
    (
        "Network failures",
        (
            (
                11,
                "The host of the leading coordinator is isolated from the network",
                "The other coordinators still have a majority and elect a new leader. Any writes that the old leader "
                "still attempts fail.",
            ),
            (
                12,
                "The leading coordinator can send packets but not receive them, or the reverse",
                "The cluster ends up with one stable leader instead of holding repeated elections.",
            ),
            (
                13,
                "One etcd member loses its connections to the other etcd members",
                "The coordinator on the same host reports that its data is stale. The agents that were connected to "
                "this coordinator switch to other coordinators.",
            ),
            (
                14,
                "The leading coordinator cannot reach any etcd member",
                "The leader steps down, and another coordinator becomes the leader.",
            ),
            (
                15,
                "Agents cannot reach any coordinator",
                "Tasks keep running. The agents resynchronize when the connection is restored.",
            ),
            (
                16,
                "An agent can reach only a coordinator whose state is out of date",
                "The outdated coordinator does not serve the agent until it has caught up. The agent therefore never "
                "goes back to an older state.",
            ),
            (
                17,
                "The network loses packets, reorders them or delays them by 200 ms per round trip",
                "The cluster responds more slowly, but it still behaves correctly.",
            ),
            (
                18,
                "The connection between an agent and a coordinator silently stops delivering packets (half-open TCP)",
                "The agent and the coordinator both detect the broken connection. The agent switches to another "
                "coordinator.",
            ),
            (
                19,
                "A network partition appears and disappears every 2 seconds",
                "The cluster holds only a few leader elections, and it recovers when the network is stable again.",
            ),
        ),
    ),
    (
        "Disk and clock failures",
        (
            (
                20,
                "The disk hangs on the host of the leading coordinator or of the etcd leader",
                "The affected leader is replaced by a new leader on another host.",
            ),
            (
                21,
                "The disk of one etcd member is full",
                "The other etcd members keep serving requests. The affected member recovers when disk space is "
                "available again.",
            ),
            (
                22,
                "etcd reaches its storage quota",
                "Reads still work, but writes are rejected. `cloudless cluster doctor` suggests a fix, and writes "
                "work again after you apply that fix.",
            ),
            (
                23,
                "The data of an etcd member is corrupted or truncated",
                "The damage has one of two results: the etcd member refuses to start, or cloudless replaces it with "
                "a new member.",
            ),
            (
                24,
                "You try to restore the cluster from a damaged backup",
                "The restore command rejects the damaged backup.",
            ),
            (
                25,
                "The data of one etcd member is deleted",
                "The coordinator on that host rejoins the cluster with a new etcd member, which replaces the old "
                "member.",
            ),
            (
                26,
                "The data of two out of three etcd members is deleted",
                "The affected coordinators report that the data must be restored. They do not create a new, empty "
                "cluster.",
            ),
            (
                27,
                "The data directory of a coordinator is overwritten with an old copy",
                "cloudless detects that the data is outdated and replaces the coordinator's etcd member with a new "
                "member.",
            ),
            (
                28,
                "The clock of a coordinator or an agent jumps by an hour or by a day",
                "The jump does not cause a leader election and does not affect timeouts.",
            ),
            (
                29,
                "The disk of an agent is full or read-only",
                "The agent reports the disk problem and starts no tasks until it can write to the disk again.",
            ),
        ),
    ),
    (
        "Cluster outages and membership changes",
        (
            (
                30,
                "All processes of the cluster are killed at the same time",
                "After a restart, the cluster still has every write that it had acknowledged.",
            ),
            (
                31,
                "Two out of three coordinators are down",
                "The remaining coordinator still answers reads, but marks the data as stale. Reads that require "
                "up-to-date data are rejected. Writes fail within their timeout.",
            ),
            (
                32,
                "Two out of three coordinators are permanently lost",
                "Tasks keep running. You can restore the cluster from the remaining coordinator with `cloudless "
                "cluster recover`.",
            ),
            (
                33,
                "A coordinator is replaced while the cluster is under load",
                "The cluster keeps its quorum during the replacement.",
            ),
            (
                34,
                "A coordinator that was removed from the cluster is started again",
                "The coordinator exits with an error message that explains that it was removed.",
            ),
            (
                35,
                "The network addresses of the etcd members change",
                "The cluster keeps its quorum as long as you change the address of one member at a time.",
            ),
            (
                36,
                "Different versions of cloudless run side by side during a rolling upgrade",
                "The upgrade causes no downtime.",
            ),
            (
                37,
                "The cluster grows to five coordinators and then shrinks to three",
                "The cluster keeps accepting writes while coordinators join and leave.",
            ),
        ),
    ),
    (
        "Client errors and overload",
        (
            (
                38,
                "A coordinator is disconnected for so long that etcd no longer has the history of the missed changes",
                "The coordinator reloads the entire cluster state from etcd. The reloaded state includes all missed "
                "changes, even deletions.",
            ),
            (
                39,
                "A client or an agent is too slow to read the updates that a coordinator streams to it",
                "The coordinator's memory use stays bounded. The client or agent catches up later.",
            ),
            (
                40,
                "The leading coordinator is killed, so all agents that were connected to it reconnect at the same time",
                "The other coordinators handle the extra load and keep their etcd leases. All nodes stay ready.",
            ),
            (
                41,
                "A client's request is duplicated, arrives out of order, or is sent during a leader failover",
                "The request takes effect only once, and each retry gets the same response.",
            ),
            (
                42,
                "A coordinator commits a change, but its response does not reach the client",
                "When the client retries the request, it receives the original response.",
            ),
            (
                43,
                "A client sends a request that is too large or malformed",
                "The coordinator rejects the request with a specific error. The coordinator's memory use does not "
                "grow.",
            ),
            (
                44,
                "A change is too large for one etcd transaction",
                "cloudless either splits the change safely into several transactions, or rejects the change before "
                "writing anything.",
            ),
            (
                45,
                "A task changes its state 1,000 times per second",
                "cloudless combines the state changes into fewer updates, so other tasks and clients are not delayed.",
            ),
            (
                46,
                "A value in etcd is corrupted by a manual edit",
                "cloudless reports the corrupted value and ignores it. The rest of the cluster keeps working.",
            ),
        ),
    ),
    (
        "Security",
        (
            (
                47,
                "The certificate of a coordinator or an agent is about to expire, or it expired while the host was "
                "offline",
                "cloudless renews the certificate automatically. If renewal is not possible, an error message explains "
                "how to reconnect the host to the cluster.",
            ),
            (
                48,
                "The certificate authorities (CAs) of the cluster are replaced with new CAs",
                "Tasks keep running. After the rotation, certificates that the old CAs issued are rejected.",
            ),
            (
                49,
                "A host tries to join with a token that is expired, revoked, already used or issued for another role",
                "The cluster rejects the token. A single-use token admits at most one host.",
            ),
            (
                50,
                "A client uses an agent's certificate to call an API that is forbidden to agents, or to act as "
                "another node",
                "The coordinator denies the call and records it for auditing.",
            ),
            (
                51,
                "A host tries to join the cluster, but the server presents the wrong certificate authority (CA)",
                "The host detects that the CA hash does not match. It aborts before it sends the secret part of the "
                "join token.",
            ),
            (
                52,
                "Clients open 1,000 connections to the coordinators and stall during the TLS handshake",
                "The stalled connections do not affect the agents.",
            ),
        ),
    ),
    (
        "Runtime failures",
        (
            (
                53,
                "The Docker daemon on a node restarts and stops the containers on that node",
                "cloudless restarts each stopped task container exactly once.",
            ),
            (
                54,
                "The Docker daemon on a node hangs",
                "cloudless reports the state of the containers on that node as unknown. Tasks that do not use this "
                "Docker daemon are not affected.",
            ),
            (
                55,
                "A port that a coordinator needs is already in use",
                "The coordinator fails to start, and the error message includes the port number.",
            ),
            (
                56,
                "A task ignores SIGTERM or leaves child processes behind",
                "The task and all of its child processes are killed after the grace period.",
            ),
            (
                57,
                "A second coordinator is started with the data directory or the ID of a running coordinator",
                "The second coordinator refuses to start.",
            ),
            (
                58,
                "A coordinator is frozen while it reconnects to its etcd member",
                "After the coordinator resumes, it automatically catches up on the changes that it missed.",
            ),
            (
                59,
                "A coordinator process hangs",
                "The coordinator restarts itself. The etcd member on the same host keeps running.",
            ),
            (
                60,
                "The agent of a task that uses `stopAfter` is killed, frozen or disconnected. The tests also pause "
                "the task's whole machine",
                "When the agent fails, the task stops before its replacement starts. When a paused machine resumes, "
                "the old task can run alongside its replacement for about a second.",
            ),
            (
                61,
                "A node is cloned, so a second machine connects with the same agent identity",
                "The cluster rejects the clone, and the clone does not start any tasks.",
            ),
            (
                62,
                "A database workload goes through an update, a node drain, a power loss and a cluster restore from "
                "backup",
                "The database loses no committed row. Two database servers never use the same data at the same time.",
            ),
        ),
    ),
    (
        "Service network",
        (
            (
                63,
                "A host outside the cluster tries to connect to the ports of tasks",
                "The host can connect only to ingress routes and published ports. Every node blocks connections to "
                "all other task ports.",
            ),
            (
                64,
                "While clients send requests, the cluster goes through a rolling update, a node drain, a leader "
                "failure, an agent restart and the addition of an ingress route",
                "No client request fails, and no WebSocket connection is dropped.",
            ),
            (
                65,
                "A node fails while clients send requests to a service",
                "Only the requests that were in progress on the failed node are lost.",
            ),
            (
                66,
                "A node reboots while all coordinators are down",
                "Services stay reachable through their DNS names, their service addresses and HTTPS.",
            ),
            (
                67,
                "Two running nodes cannot reach each other",
                "The reverse proxy on each node forwards requests only to the tasks that it can still reach.",
            ),
            (
                68,
                "A node's disk is full while the tasks of a service are replaced. Then all coordinators go down, "
                "and the node's agent crashes and restarts",
                "The node forwards requests to the replacement tasks. No request is lost.",
            ),
            (
                69,
                "A node reboots while all coordinators are down, and its local copy of the service network "
                "configuration is damaged",
                "Hosts outside the cluster still cannot connect to the ports of the tasks on that node.",
            ),
        ),
    ),
    (
        "Compose projects",
        (
            (
                70,
                "A running Docker Compose project is migrated to cloudless and then updated",
                "cloudless serves the application over HTTPS, and the application's database keeps all of its rows.",
            ),
            (
                71,
                "Publicly available Compose projects are deployed on a cluster with three nodes",
                "The services of each project can reach each other across nodes, and each service has the files "
                "that it needs.",
            ),
            (
                72,
                "A coordinator fails while you push an image to the cluster. Later, a node fails that stores the "
                "image and runs a task from it",
                "The push continues after the coordinator fails. After the node fails, the task starts on another "
                "node. cloudless also copies the image, so that two nodes store it again.",
            ),
        ),
    ),
    (
        "Node faults",
        (
            (
                73,
                "Docker is stopped on a node",
                "`cluster status` names the node and the cause within 30 seconds. The node's replicas leave service, "
                "and their replacements are ready within 90 seconds.",
            ),
            (
                74,
                "Docker is frozen on a node, and its containers keep running",
                "`cluster status` names the node and the cause within 30 seconds. The node's replicas serve requests "
                "until their replacements are ready. No request is lost.",
            ),
            (
                75,
                "The disk of a host fills up completely, and a replica on that host crashes",
                "`cluster status` names the node and the cause within 30 seconds. A replacement is ready on another "
                "node within 90 seconds.",
            ),
            (
                76,
                "A process exhausts the memory of a host, and a replica on that host crashes",
                "`cluster status` names the node and the cause within 30 seconds. The service has all of its "
                "replicas again within 90 seconds.",
            ),
            (
                77,
                "`nft flush ruleset` deletes the firewall rules of a host, and a replica on that host crashes",
                "`cluster status` names the node and the cause within 30 seconds. The service has all of its "
                "replicas again within 90 seconds.",
            ),
            (
                78,
                "A host is shut down with `poweroff`",
                "`cluster status` reports the shutdown within 30 seconds, and replacements are ready within 90 "
                "seconds. No request is lost.",
            ),
            (
                79,
                "A host loses power",
                "`cluster status` reports the node as offline within 30 seconds, and replacements are ready within "
                "90 seconds.",
            ),
            (
                80,
                "A host loses power while a client has an idle connection to one of its tasks",
                "The connection is reset within 10 seconds after the task has been replaced.",
            ),
            (
                81,
                "A host that is a coordinator and stores a volume loses its disk",
                "`node add --replace` restores the coordinator and the node. The command gives up the volume only "
                "with `--release-volumes`.",
            ),
            (
                82,
                "The leader's host, which has a database, a route, a running job and stored backups, loses power",
                "A webhook and an SMTP server each receive exactly one notification, and exactly one all-clear after "
                "the host has restarted.",
            ),
            (
                83,
                "The leader's host, which has a volume with automatic failover, loses power",
                "The task writes to the standby within 45 s, and at most 15 s of writes are lost. When the host "
                "returns, its data is kept as a copy, and the old task does not start. After a later reboot, the "
                "standby needs no full copy.",
            ),
            (
                84,
                "The leadership is transferred every 10 seconds",
                "A backup that takes two minutes starts once, completes and is verified, both on another node and in "
                "an external target. A standby stays within its allowed lag.",
            ),
        ),
    ),
)
_WAITING: dict[int, str] = {}
"""The missing feature that prevents a fault from being tested, keyed by fault number."""

FAULTS: tuple[Fault, ...] = tuple(
    Fault(number, group, what, promise, _WAITING.get(number, ""))
    for group, rows in _ROWS
    for number, what, promise in rows
)
BY_NUMBER = {fault.number: fault for fault in FAULTS}
