"""The catalog of doctor findings, with the severity, message and fix for each finding.

`docs/reference/doctor.md` is generated from this catalog. In each entry, `says` is the message that the user reads
first, and `cure` is the fix, with the exact command if there is one. `why` explains the consequences in complete
sentences and appears only in the manual. The rule that reports a finding (see the `*_rules` modules) fills in the
placeholders in braces.
"""

from __future__ import annotations

from cloudless.core.cluster.seeds.host_address import ADDRESS_HINT
from cloudless.core.monitoring.doctor.finding import Finding, FindingTemplate, Severity
from cloudless.core.text.folder_names import replace_folder_names
from cloudless.core.versions import UPGRADE_ROUTE

_T, _W, _N = Severity.TROUBLE, Severity.WARNING, Severity.NOTE
_REPLACE_HOST = (
    "If the host is permanently lost, check `cloudless volume list` for volumes of which it holds the only copy, and "
    "then run `cloudless node add --prepare --replace root@HOST`"
)

# fmt: off
_COORDINATORS = (
    FindingTemplate("no-coordinator", _T, "no coordinator responds",
        "start the coordinators, or specify an address with `--coordinator HOST:PORT`. If the coordinators are "
        "already running, check your firewall and run `cloudless cluster doctor --data-dir DIR` on their hosts. "
        + ADDRESS_HINT,
        "You cannot change anything in the cluster. Tasks without automatic failover or `stopAfter` keep running."),
    FindingTemplate("coordinator-silent", _T, "coordinator {subject} does not respond",
        "start the coordinator, or run `cloudless cluster doctor --data-dir DIR` on its host. " + _REPLACE_HOST,
        "A cluster of three coordinators tolerates the loss of only one coordinator."),
    FindingTemplate("address-unanswered", _W, "no coordinator responds at {subject}",
        "correct the address (`--coordinator` or CLOUDLESS_COORDINATORS), or start the coordinator at that address",
        "If the address is wrong, check whether your agents and coordinators are also configured with it."),
    FindingTemplate("denied", _T, "coordinator {subject} rejected your identity",
        "run `cloudless login`, or choose another context from `cloudless context list`. The doctor needs only the "
        "viewer role"),
    FindingTemplate("not-a-coordinator", _T, "the server at {subject} is not a coordinator",
        "use the coordinator's API address (CLOUDLESS_BIND_ADDR, default port 8080), not its HTTP, "
        "metrics or etcd address",
        "Another service may be using the port. The client and the server may also have different TLS settings. To "
        "see the client's settings, run `cloudless context list`."),
    FindingTemplate("waiting-to-form", _T, "coordinator {subject} does not belong to a cluster yet",
        "start the remaining coordinators, or correct CLOUDLESS_RAFT_JOIN_ADDR",
        "The coordinator cannot serve requests or vote until it belongs to a cluster."),
    FindingTemplate("two-clusters", _T, "the coordinators belong to different clusters",
        "inspect each cluster with `cloudless -c ADDRESS cluster status`, and run the doctor again with the addresses "
        "of only one cluster. If they should be one cluster, follow docs/runbooks/CloudlessSplitBrain.md",
        "Clients and agents see a different cluster state depending on the coordinator that they connect to. The "
        "doctor skips its other cluster checks."),
    FindingTemplate("no-quorum", _T, "the cluster has no quorum: only {living} of {voters} voters are responding",
        "start the missing coordinators ({missing}); if a majority is permanently lost, run `cloudless cluster "
        "recover`",
        "Writes and most reads fail. Tasks without automatic failover or `stopAfter` keep running."),
    FindingTemplate("no-leader", _T, "the cluster has no leader, although etcd is working",
        "wait ten seconds. If there is still no leader, check whether etcd is full (finding `nospace`) and read the "
        "coordinator logs",
        "Without a leader, tasks are not scheduled or replaced, and learners are not promoted."),
    FindingTemplate("leader-flapping", _W, "the leader changed {count} times in {minutes} minutes",
        "fix any disk, network and clock problems that the doctor reports, or set CLOUDLESS_PROFILE to slow-disk or "
        "wan on all coordinators. You can ignore this warning if you have just restarted coordinators or transferred "
        "leadership",
        "Each leader change delays scheduling decisions by up to one second."),
    FindingTemplate("links-missing", _W, "coordinator {subject} has no connection to these coordinators: {missing}",
        "allow traffic between the coordinators on the API port, or correct CLOUDLESS_ADVERTISE_ADDR on "
        "these coordinators: {missing}",
        "Coordinators use these connections to detect a failed leader. Without the connections, they must wait until "
        "the leader's lease expires."),
)
_MEMBERS = (
    FindingTemplate("member-down", _T, "coordinator {subject} is a voter, but its etcd member is not working",
        "restart the coordinator. " + _REPLACE_HOST,
        "If another voter fails, the cluster may lose its quorum."),
    FindingTemplate("member-unanswered", _T, "member {subject} does not respond at {address}",
        "start the member, or correct its address with `cloudless cluster update-member {subject} --raft-address "
        "HOST:PORT`. " + _REPLACE_HOST,
        "The unresponsive member still counts toward the size of the quorum."),
    FindingTemplate("member-unstarted", _W, "member {subject} was added but never started",
        "start the member, or remove it with `cloudless cluster remove {subject}`",
        "No other coordinator can join, because etcd accepts only one learner at a time."),
    FindingTemplate("learner-stuck", _W, "member {subject} is still a learner and is {behind} log entries behind",
        "wait for the member to catch up. If it makes no progress, empty its data directory and restart it. "
        "Alternatively, remove the member with `cloudless cluster remove {subject}`",
        "A learner is a new etcd member that cannot vote yet. Other coordinators cannot join while the cluster has a "
        "learner."),
    FindingTemplate("member-lagging", _W, "member {subject} is {behind} log entries behind",
        "check the member's disk (see `slow-fsync`) and network; the member catches up automatically",
        "If another member fails, writes have to wait for the lagging member."),
    FindingTemplate("member-removed", _T, "coordinator {subject} was removed from the cluster",
        "stop the coordinator; to rejoin as a new member, empty its data directory and restart it with "
        "CLOUDLESS_RAFT_JOIN_ADDR",
        "A removed member cannot rejoin the cluster with its old data."),
    FindingTemplate("few-voters", _W, "the cluster has too few voters ({voters}) to tolerate a failure",
        "run three coordinators. Add one with `cloudless node add --prepare --coordinator root@HOST`, or follow the "
        "instructions of `cloudless cluster join`"),
    FindingTemplate("even-voters", _N,
        "the cluster has {voters} voters, but {fewer} voters would tolerate the same number of failures",
        "add or remove one coordinator to get an odd number of voters",
        "The extra voter adds no fault tolerance, and each write needs one more acknowledgment."),
    FindingTemplate("etcd-restarts", _W, "the etcd process of coordinator {subject} was restarted {count} times",
        "read the last lines of etcd.log in the coordinator's data directory",
        "An etcd member that keeps restarting usually cannot contribute to the quorum."),
    FindingTemplate("profiles-differ", _W, "the coordinators have different timing profiles",
        "set the same CLOUDLESS_PROFILE on all coordinators and restart them one at a time",
        "Coordinators with shorter timeouts start elections that the other coordinators do not expect."),
    FindingTemplate("restarted-itself", _W, "coordinator {subject} hung and restarted itself {count} time(s)",
        "read the coordinator's log from before the restart. Then report the problem and attach the archive that "
        "`cloudless cluster debug` creates",
        "During the restart, the coordinator's agents used other coordinators, and tasks kept running."),
    FindingTemplate("ailing", _T, "coordinator {subject} reports that it {words}",
        "resolve the other problems that the doctor reports for coordinator {subject}, then check the coordinator's "
        "log",
        "The coordinator has detected a problem with its own etcd member."),
)
_SPACE = (
    FindingTemplate("nospace", _T, "etcd has reached its storage quota and rejects writes (alarm NOSPACE)",
        "delete workloads that you no longer need, then run `cloudless cluster maintenance run`",
        "Deletions still work. A coordinator that restarts now cannot become the leader until there is free space."),
    FindingTemplate("writes-refused", _T,
        "the cluster rejects writes from users because etcd has used {used} of its {quota} quota",
        "delete workloads and then run `cloudless cluster maintenance run`, or raise CLOUDLESS_ETCD_QUOTA_MB on all "
        "coordinators",
        "The last 10% of the quota is reserved for leader elections and for the leader's own writes."),
    FindingTemplate("near-quota", _W, "member {subject} uses {percent}% of the etcd quota",
        "run `cloudless cluster maintenance run`, delete workloads, or raise CLOUDLESS_ETCD_QUOTA_MB on all "
        "coordinators",
        "Writes from users are rejected when usage reaches 90%."),
    FindingTemplate("quota-forecast", _W, "at the current growth rate, etcd will reach its quota in {hours}",
        "run `cloudless events` to find the source of the writes, or raise CLOUDLESS_ETCD_QUOTA_MB on all "
        "coordinators",
        "The estimate is based on the growth during the last few hours."),
    FindingTemplate("fragmented", _N,
        "the etcd database of coordinator {subject} is fragmented: its size is {size}, but only {used} is in use",
        "wait for the leader to defragment the database, or run `cloudless cluster maintenance run` to do it now",
        "The whole database file counts against the quota, including its unused space."),
    FindingTemplate("corrupt", _T, "the etcd members have inconsistent data (alarm CORRUPT)",
        "run `cloudless cluster digest` to identify the damaged member. To replace that member, stop its "
        "coordinator, empty the data directory and start the coordinator again",
        "Reads from the damaged member return incorrect data."),
)
_VERSIONS = (
    FindingTemplate("version-skew", _W, "coordinators run different versions: {versions}",
        "finish the upgrade; `cloudless cluster upgrade --check` prints the restart order",
        "Mixed versions are expected only during an upgrade."),
    FindingTemplate("level-unsupported", _W,
        "the cluster is at feature level {level}, which is too old for this version of cloudless to change",
        UPGRADE_ROUTE,
        "This version can only read from the cluster."),
    FindingTemplate("upgrade-unfinished", _N,
        "all coordinators run version {version}, but the cluster is still at feature level {level}",
        "run `cloudless cluster upgrade --finish`; afterwards, you can no longer downgrade to version {level}",
        "The feature level determines which features are enabled. New features stay disabled until you "
        "finish the upgrade."),
    FindingTemplate("release-old", _N, "the cluster runs cloudless {version}, which is more than six months old",
        "install the latest release on this machine, and run `cloudless upgrade`",
        "Only the latest release receives security fixes, including updates of the libraries that it installs."),
    FindingTemplate("etcd-skew", _T, "etcd versions are more than one minor version apart: {versions}",
        "upgrade the oldest etcd member by one minor version at a time; use `cloudless cluster upgrade --check` to "
        "verify each step",
        "This combination of versions is not supported by etcd."),
    FindingTemplate("etcd-refused", _T, "{subject} runs etcd {version}: {reason}",
        "run `cloudless etcd fetch` on that host, set CLOUDLESS_ETCD_BIN to the downloaded binary, and restart the "
        "coordinator",
        "This etcd release can lose or corrupt data."),
    FindingTemplate("etcd-degraded", _W, "{subject} runs etcd {version}: {reason}",
        "run `cloudless etcd fetch` on that host, set CLOUDLESS_ETCD_BIN to the downloaded binary, and restart the "
        "coordinator",
        "This etcd release can revoke all leases when the disk is slow."),
    FindingTemplate("etcd-old", _N, "{subject} runs etcd {version}: {reason}",
        "run `cloudless upgrade`, or update the etcd binary if you have selected your own",
        "This etcd release has known bugs, but they rarely cause problems."),
)
_STATE = (
    FindingTemplate("digest-differs", _T,
        "the coordinators have different copies of the cluster state at revision {revision}",
        "run `cloudless cluster digest` to find the coordinator whose data differs, and restart that "
        "coordinator to replace its etcd member",
        "An etcd database is corrupted, so the result of a read depends on which coordinator responds."),
    FindingTemplate("quarantined", _W, "{count} stored value(s) cannot be read and are ignored",
        "recreate the objects with `cloudless workload apply`, or delete the keys with etcdctl. If a newer version "
        "of cloudless wrote the values, upgrade to that version again",
        "A task keeps running even if its record in the cluster store cannot be read."),
    FindingTemplate("set-aside", _W, "coordinator {subject} failed to process {count} object(s) and is skipping them",
        "correct or delete the listed workloads. Then report the error and attach the archive that `cloudless "
        "cluster debug` creates",
        "The skipped objects stay unchanged and are retried periodically. All other objects are processed normally."),
    FindingTemplate("tasks-unwell", _W, "workload {subject} is waiting, degraded, failing or cannot be scheduled",
        "run `cloudless workload explain NAME` to see the reason and the latest output of the tasks"),
    FindingTemplate("volumes-unprotected", _W, "volumes without a backup outside their node: {count} of {total}",
        "on a single server, run `cloudless protect PROJECT --backup-to URL`. Otherwise, check `cloudless backup "
        "status`, and run `cloudless backup enable VOLUME` for each volume that it omits",
        "Without a standby, a disk failure destroys the data. "
        "A standby does not protect against deletions or mistakes. "
        "A directory that a move or a restore left behind is outdated, and "
        "does not count as a copy."),
    FindingTemplate("nodes-unbalanced", _N, "these nodes do much more of the work than others: {names}",
        "run `{command}`; this restarts the named services, and stops a service while its volume is copied",
        "The doctor compares the nodes' tasks, reservations and memory use, and reports only an imbalance that moves "
        "can correct. Nothing moves until you run the commands."),
    FindingTemplate("single-point-of-failure", _N, "nodes that are a single point of failure: {count} of {total}",
        "run `cloudless cluster what-if --lose NODE` to see the causes",
        "Without such a node, the quorum is lost, a workload has no task left, a volume has no copy left, or DNS "
        "sends visitors to a dead node. The doctor skips this check in a cluster with one node."),
    FindingTemplate("route-slow", _W, "a route of workload {subject} is much slower than usual",
        "follow the fix, which depends on the bottleneck",
        "This is the `route-slow` problem. If no resource is short, the doctor adds the slowest paths."),
    FindingTemplate("responses-slow", _N, "some responses of {subject} take more than a second",
        "follow the fix, which depends on the bottleneck",
        "The 95th percentile of the recent responses is above one second. The route has no `route-slow` problem, "
        "because it is always slow, has few visitors or has only just slowed down."),
    FindingTemplate("responses-not-checked", _N, "the doctor may have missed slow routes",
        "fix the reported cause, and run the doctor again"),
    FindingTemplate("route-address-not-checked", _N, "these host names may depend on one node: {names}",
        "if an address belongs to a node, set it as that node's label cloudless.io/public-address",
        "The cluster cannot check whether a load balancer, CDN or floating address fails over."),
    FindingTemplate("what-if-failed", _N, "the check for single points of failure did not complete",
        "run `cloudless cluster what-if`, which has a longer timeout"),
    FindingTemplate("backups-unwell", _W, "scheduled backups need attention: {reason}",
        "check the backup target, its free space and its permissions; the leader retries automatically",
        "You can list the available backups with `cloudless cluster snapshot list`."),
    FindingTemplate("data-at-risk", _T, "data is at risk: {reason}", "{hint}",
        "A backup, restore or standby of a volume has failed, or a backup target lacks data that a recovery needs."),
    FindingTemplate("no-ready-node", _T,
        "tasks cannot be scheduled because none of the {total} registered nodes is READY",
        "run `cloudless node list` to see the reason; then start the agents or run `cloudless node uncordon NODE`"),
    FindingTemplate("nodes-offline", _W, "node {subject} is offline",
        "start the host and its agent, and check that its data disk is mounted. " + _REPLACE_HOST),
    FindingTemplate("node-failing", _T, "node {subject} reports a fault: {reason}", "{hint}",
        "The node has a condition such as a stopped Docker engine or a full disk, and cannot run some or all tasks."),
    FindingTemplate("node-warning", _W, "node {subject} reports a warning: {reason}", "{hint}",
        "The node has a condition that does not affect its tasks yet, such as a disk that is almost full."),
    FindingTemplate("problem-reported", _W, "a coordinator reports a problem: {reason}", "{hint}",
        "The problem has no more specific finding, or the doctor's own checks did not confirm it."),
    FindingTemplate("problems-omitted", _N, "the cluster has more problems than the doctor lists ({count} omitted)",
        "fix the listed problems first, because they include the root causes, and run the doctor again"),
    FindingTemplate("node-unreached", _W, "coordinators cannot connect to node {subject}",
        "open the agent's port, or set CLOUDLESS_ADVERTISE_ADDR on the agent to an address that the coordinators can "
        "reach",
        "You cannot read logs, run commands or see resource usage for tasks on this node. The DNS names of workloads "
        "may resolve to an unreachable address."),
    FindingTemplate("no-docker", _N, "node {subject} cannot run containers, because Docker is missing or disabled",
        "to install Docker, run `cloudless node add --prepare USER@HOST`"),
    FindingTemplate("nodes-unlimited", _W, "{count} node(s) cannot enforce memory limits",
        "resolve the cause, which is shown in the agent log and by `cloudless node describe NODE_ID`. Alternatively, "
        "remove `resources.limits.memory` from the manifest",
        "A process task with a memory limit is scheduled on another node or remains pending."),
    FindingTemplate("agents-ahead", _W, "{count} agent(s) run a newer version than a coordinator",
        "upgrade the coordinators in the order that `cloudless cluster upgrade --check` prints, or downgrade the "
        "agents",
        "Older coordinators may be incompatible with newer agents."),
    FindingTemplate("nodes-cordoned", _N, "{cordoned} of {total} nodes are cordoned or drained",
        "run `cloudless node uncordon NODE` when you have finished maintenance on a node. Until then, no action is "
        "needed",
        "These nodes do not receive new tasks."),
    FindingTemplate("node-taken", _W, "two machines use the node ID {subject}, so the second machine is rejected",
        "give the second machine its own CLOUDLESS_NODE_ID, an empty CLOUDLESS_DATA_DIR and a new token (`cloudless "
        "token create --role agent`)",
        "This happens when a machine is cloned after its agent has joined, because the clone has the same identity. "
        "No tasks are started on the second machine."),
    FindingTemplate("stale", _T,
        "coordinator {subject} has a stale copy of the cluster state; the last update was {staleness} ago",
        "check whether the coordinator's etcd member is disconnected or slow, and fix any etcd, disk or "
        "network problems that the doctor reports",
        "Reads from this coordinator return stale data. Its agents switch to other coordinators."),
    FindingTemplate("clock-skew", _W, "the clock of coordinator {subject} is {offset} {direction} this host's clock",
        "synchronize both clocks, for example with chrony or systemd-timesyncd",
        "Certificate validity, event timestamps and displayed ages depend on the clock. Elections are not affected."),
)
_DISK = (
    FindingTemplate("disk-full", _T, "the disk of {subject} is nearly full: only {free} of {total} is free",
        "free up space on {path}, or move the data directory",
        "The etcd member stops when it cannot write its log. If the data directory contains archived data that you can "
        "delete, the doctor lists it when you pass `--data-dir` on that host."),
    FindingTemplate("disk-low", _W, "the disk of {subject} is low on space: {free} of {total} is free",
        "free up space on {path}"),
    FindingTemplate("inodes-low", _W, "the file system of {subject} has only {free} of {total} inodes free",
        "delete unneeded small files on {path}"),
    FindingTemplate("slow-fsync", _W,
        "the disk of {subject} is slow: the median fsync latency is {p50} ms, and the 99th percentile is {p99} ms",
        "use a faster or dedicated disk; until then, set CLOUDLESS_PROFILE=slow-disk on all coordinators",
        "A slow disk can cause the etcd leader to lose its leadership."),
    FindingTemplate("read-only", _T, "the directory {path} is not writable",
        "mount the file system read-write, or change CLOUDLESS_DATA_DIR",
        "Coordinators and agents cannot start without a writable data directory."),
)
_CERTIFICATES = (
    FindingTemplate("certificate-missing", _W, "the host name {subject} has no certificate: {problem}",
        "{hint}",
        "HTTPS requests for this host name fail. Run `cloudless certificate list` to see when the certificate will "
        "be requested again."),
    FindingTemplate("certificate-not-renewed", _W, "the certificate for {subject} has not been renewed: {problem}",
        "{hint}",
        "The old certificate is served until it expires."),
    FindingTemplate("certificate-expired", _T, "the certificate for {subject} has expired: {problem}",
        "{hint}",
        "Browsers refuse to connect to this host name."),
)
_DATADIR = (
    FindingTemplate("datadir-missing", _T, "there is no data directory at {path}",
        "set `--data-dir` to the value of the coordinator's CLOUDLESS_DATA_DIR"),
    FindingTemplate("datadir-unreadable", _T, "the data directory {path} cannot be read: {reason}",
        "run this command as the user that runs the coordinator"),
    FindingTemplate("data-lost", _T, "coordinator {subject} was a member of the cluster, but its etcd data is missing",
        "if you moved the data, move it back. If the data is lost, start the coordinator with "
        "CLOUDLESS_RAFT_JOIN_ADDR to replace its etcd member. If most members have lost their data, run `cloudless "
        "cluster recover` or restore a backup",
        "An etcd member must not restart without its data, because it could then vote twice in the same election."),
    FindingTemplate("data-foreign", _T, "the directory {path} contains etcd data but no member.json",
        "set CLOUDLESS_DATA_DIR to an empty directory, or restore the member.json that belongs to this data",
        "The data was written by an etcd member that is not managed by this coordinator."),
    FindingTemplate("data-of-another", _T,
        "the directory {path} belongs to coordinator {subject}, not to coordinator {expected}",
        "set CLOUDLESS_NODE_ID={subject}, or use a separate data directory for coordinator {expected}",
        "If two coordinators have the same ID, each one repeatedly replaces the other in the cluster."),
    FindingTemplate("data-outdated", _T, "the etcd data of coordinator {subject} is outdated: {reason}",
        "start the coordinator while the other members have a quorum. The coordinator then archives the old data and "
        "rejoins the cluster. Alternatively, restore a newer copy of the etcd data",
        "The member has lost writes that it had already acknowledged, so it cannot safely vote in elections."),
    FindingTemplate("data-doubted", _T, "the etcd data of coordinator {subject} is corrupted: {reason}",
        "start the coordinator; it will archive the corrupted data and replace its etcd member",
        "This member's data differs from the data on the majority of the etcd members."),
    FindingTemplate("marker-unreadable", _T, "the file member.json in {path} cannot be read: {reason}",
        "restore member.json, or remove the member with `cloudless cluster remove NODE` and start the "
        "coordinator with an empty data directory",
        "The member.json file identifies the etcd member that owns the data directory."),
    FindingTemplate("permissions", _W, "the path {path} is accessible to other users (mode {mode})",
        "run `chmod {wanted} {path}`",
        "The coordinator's data directory contains the cluster's secrets."),
    FindingTemplate("wrong-owner", _T, "the directory {path} is owned by {owner}, not by the current user",
        "make the coordinator's user the owner of the directory (`chown -R`), or run this command as that user",
        "The coordinator may be unable to write to a directory that another user owns."),
    FindingTemplate("put-aside", _N, "the directory {path} contains {size} of data from a previous etcd member",
        "delete the directory when you no longer need the data"),
    FindingTemplate("strays", _N, "the directory {path} contains files that do not belong to a coordinator: {names}",
        "move these files elsewhere, because a coordinator needs a dedicated data directory"),
    FindingTemplate("orphaned-etcd", _T,
        "an etcd process (pid {pid}) is using {path}, but no coordinator supervises it",
        "start the coordinator so that it takes over the etcd process, or run `kill {pid}`",
        "The coordinator API is down, and etcd will not be restarted if it exits."),
    FindingTemplate("etcd-older-than-data", _T,
        "the data in {path} was written by etcd {writer}, but the older version {version} is installed",
        "run `cloudless etcd fetch` to download a compatible version, or set CLOUDLESS_ETCD_BIN to etcd {writer} or "
        "newer",
        "An older etcd version may misread the data or exit."),
    FindingTemplate("etcd-said", _W, "the etcd log in {path} ends with this error message: {words}",
        "if the error indicates corruption (crc mismatch, panic), empty the etcd/ subdirectory and restart the "
        "coordinator to replace the member"),
    FindingTemplate("in-use", _N, "the directory {path} is in use by {owner}",
        "no action is needed, because the coordinator is running"),
)
_HOST = (
    FindingTemplate("address-changed", _T, "{message}", "{fix}",
        "A host has another IP address, but its settings contain the old one. The host does not need a replacement."),
    FindingTemplate("settings-refused", _T, "the settings in this environment are invalid: {problem}",
        "correct or unset the invalid environment variable; see docs/reference/settings.md",
        "Coordinators and agents do not start with invalid settings."),
    FindingTemplate("no-identity", _T,
        "a new {role} on this host cannot obtain the credentials to join the cluster: {problem}",
        "set CLOUDLESS_JOIN_TOKEN to a token from `cloudless token create --role {role}`. If you are creating a new "
        "cluster, run `cloudless cluster bootstrap` instead, and set CLOUDLESS_BOOTSTRAP_FILE on the coordinators to "
        "the resulting file",
        "A coordinator or agent exits on startup if it has no credentials."),
    FindingTemplate("nobody-to-join", _T,
        "the new {role} cannot reach any coordinator of the cluster that it should join",
        "start the coordinators first, or correct {variable}",
        "A new coordinator or agent waits indefinitely if it cannot reach the cluster."),
    FindingTemplate("id-taken", _T, "a running coordinator already has the ID {subject}",
        "set CLOUDLESS_NODE_ID to a different value",
        "If two coordinators have the same ID, each one repeatedly replaces the other in the cluster."),
    FindingTemplate("version-apart", _T,
        "{what} version mismatch: this host has version {version}, but the cluster runs {others}",
        "install the version that the cluster runs, or upgrade the cluster first (see `cloudless cluster upgrade "
        "--check`)",
        "A coordinator's version must not be older than the cluster's feature level. An agent must not be "
        "newer than any coordinator. The etcd members must be at most one minor version apart."),
    FindingTemplate("port-taken", _T,
        "the address {address} is already in use by {owner}, but cloudless needs it for {purpose}",
        "stop that process, or choose another port"),
    FindingTemplate("local-no-leader", _T, "the etcd member with the data directory {path} has no leader",
        "start the other coordinators; if a majority is permanently lost, run `cloudless cluster recover`"),
    FindingTemplate("no-etcd", _T, "no usable etcd binary was found: {reason}",
        "run `cloudless etcd fetch` to download etcd, or set CLOUDLESS_ETCD_BIN to your own binary"),
    FindingTemplate("memory-low", _W, "only {free} of memory is available, but the {role} needs {wanted}",
        "add memory, or move other programs to another host"),
    FindingTemplate("memory-limit", _W, "the cgroup limits memory to {limit}, but the {role} needs {wanted}",
        "raise the limit (MemoryMax in systemd, or --memory in Docker)",
        "The kernel kills processes when the cgroup reaches its memory limit."),
    FindingTemplate("memory-unlimited", _W, "an agent on this host cannot enforce memory limits for tasks: {reason}",
        "fix the reported error, or remove `resources.limits.memory` from the manifest",
        "A process task with a memory limit is scheduled on another node or remains pending."),
    FindingTemplate("swapping", _W, "this host is using {used} of swap",
        "add memory, or disable swap on coordinator hosts",
        "An etcd member can miss heartbeats when its memory is swapped out to disk."),
    FindingTemplate("open-files", _W, "the open file limit on {subject} is only {limit}",
        "raise the limit to 65536 with `ulimit -n`, or with LimitNOFILE= in the systemd unit",
        "Each connected agent and client needs a file descriptor."),
    FindingTemplate("clock-unsynchronised", _W, "the clock of {name}, where this check ran, is not synchronized",
        "run chrony or systemd-timesyncd",
        "Certificate validity and event timestamps depend on the clock."),
    FindingTemplate("name-unresolved", _T, "the name {name} does not resolve on this host",
        "correct the name, the DNS records or /etc/hosts, or use an IP address"),
    FindingTemplate("advertises-loopback", _N, "the advertised address {name} is reachable only from this host",
        "set CLOUDLESS_ADVERTISE_ADDR and CLOUDLESS_RAFT_ADDR to addresses that other hosts can reach",
        "This is harmless if the whole cluster runs on one host."),
)
_NETWORK = (
    FindingTemplate("kernel-rules", _W, "service addresses are not working correctly on node {subject}: {reason}",
        "fix the reported error on node {subject}"),
    FindingTemplate("name-server", _W, "tasks on node {subject} cannot resolve service names: {reason}",
        "fix the reported error on node {subject}"),
    FindingTemplate("proxy-fails", _W, "the proxy on node {subject} is not serving routes: {reason}",
        "fix the reported error on node {subject}"),
    FindingTemplate("port-unpublished", _W, "a published port is unavailable on node {subject}: {reason}",
        "fix the reported error on node {subject}"),
    FindingTemplate("host-port-conflict", _W,
        "task {task} of workload {workload} uses host port {number} on node {subject}, but cloudless "
        "needs that port ({purpose})",
        "choose a different `hostPort` for workload {workload}, or exclude node {subject} with `spec.placement`",
        "The task can bind the port while the coordinator, agent or proxy is restarting. That component "
        "then fails to start."),
    FindingTemplate("firewall-blocks", _W, "the firewall of {subject} blocks ports that cloudless needs",
        "run these commands as root on that host: {commands}",
        "The `cluster doctor` command only reads the ufw and firewalld configuration."),
    FindingTemplate("plain-mode", _W,
        "all task ports on node {subject} are open to everyone because nftables rules are not in use "
        "(plain mode): {reason}",
        "fix the reported error, or block external access with a firewall",
        "A node in plain mode also does not support published ports or service addresses (virtual IP addresses)."),
    FindingTemplate("plain-mode-local", _N,
        "{subject} does not manage nftables rules (plain mode), so private and published ports are not supported",
        "to use private and published ports, install the agents as root and advertise addresses that "
        "other hosts can reach",
        "This is normal for a development cluster."),
    FindingTemplate("task-traffic-unencrypted", _W,
        "traffic between tasks on different nodes is not encrypted, and some nodes have public addresses "
        "({count} in total)",
        "run `cloudless network set --encryption on`",
        "This traffic includes database connections and the requests that the proxy forwards after it has terminated "
        "TLS. Traffic to coordinators and agents is always encrypted. The doctor does not detect IPsec, and does not "
        "check nodes that advertise a host name."),
    FindingTemplate("ports-left-open", _N,
        "some ports are open to everyone because their workloads were stored without private ports ({count} in total)",
        "add `publish` or `ingress` for the ports that outside clients need, and apply the manifests of these "
        "workloads again. Tasks that start afterwards can also resolve service names",
        "Upgrading cloudless does not close ports that were open before the upgrade."),
    FindingTemplate("ports-fixed", _N,
        "fixed host ports are open to everyone on the nodes that run their tasks ({count} in total)",
        "to make a port private, replace `hostPort` with `port` in the manifest"),
    FindingTemplate("ports-published", _N,
        "published ports are open to everyone on every node, unless a firewall blocks them ({count} in total)",
        "to make a port private, remove it from `ports` in the Compose file, or remove `publish` in the manifest"),
)
# fmt: on

GROUPS: tuple[tuple[str, tuple[FindingTemplate, ...]], ...] = (
    ("Coordinators and leader", _COORDINATORS),
    ("Members", _MEMBERS),
    ("Storage quota", _SPACE),
    ("Versions", _VERSIONS),
    ("State, nodes and clocks", _STATE),
    ("Ports, names and routes", _NETWORK),
    ("Disks", _DISK),
    ("Route certificates", _CERTIFICATES),
    ("Data directory", _DATADIR),
    ("Host", _HOST),
)
KINDS: dict[str, FindingTemplate] = {kind.code: kind for _, kinds in GROUPS for kind in kinds}


def create_finding(code: str, subject: str = "", *evidence: str, **names: object) -> Finding:
    """Create a finding for `cloudless cluster doctor` from the catalog template that `code` identifies. The
    placeholders are filled in from `subject` and `names`.
    """
    kind = KINDS[code]
    placeholders = {**names, "subject": subject}
    return Finding(
        code,
        kind.severity,
        subject,
        replace_folder_names(kind.says.format(**placeholders)),
        tuple(replace_folder_names(line) for line in evidence if line),
        kind.cure.format(**placeholders),
    )
