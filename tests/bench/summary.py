"""The sections of tests/results/performance.md: the figures that a team with up to 20 machines notices."""

from __future__ import annotations

from tests.bench.layout import Layout, Table

# fmt: off
SUMMARY = (
    Layout(("deploy",), "Deploying a code change",
        "The benchmark changes one line, runs `compose up -d --build`, and waits until three services run the new "
        "code.", (
        Table(("Measurement", "cloudless on three nodes", "Docker Compose on the build host"), tuple(
            (label, f"{name}_cloudless", f"{name}_compose") for label, name in (
                ("Code change, 50 MB base image", "change_small"),
                ("Code change, 450 MB base image", "change_medium"),
                ("Code change, 2 GB base image", "change_large"),
                ("Time until the command returns, 450 MB", "command_medium"),
                ("Downtime of a single replica, 450 MB", "downtime_medium"),
                ("Code change until the visitors of a route see it, 450 MB", "route_medium"),
            )
        )),
    ), method=(
        "The services share one Dockerfile. Each has one replica and a published port, and exits immediately on "
        "SIGTERM. The tools take turns, use the same BuildKit, and stop the old container first. The idle cluster "
        "keeps running while Docker Compose is measured. Every 20 ms, a prober requests a file from the last image "
        "layer. Downtime is the gap between old and new responses when only one service is deployed. No deployment "
        "is discarded.\n\n"
        "The CLI's start takes about 20% of the time, the checks and the build 10%, and the image's export, upload and "
        "load 25%. In the remaining time, the nodes' engines stop and start the containers.\n\n"
        "The last row is one service with a route. Its old task keeps serving while the new one is observed for five "
        "seconds."
    )),
    Layout(("remote",), "Commands on a distant server",
        "The client reaches one server with a round trip of 50 ms. Docker Compose uses `DOCKER_HOST=ssh://…` over a "
        "shared SSH connection that is already open. A ratio below 1 means that cloudless is faster.", (
        *(Table((size_text, "cloudless", "Docker Compose", "Ratio"), tuple(
            (label, *(f"{name}_{size}_{column}" for column in ("cloudless", "compose", "ratio"))) for label, name in (
                ("`ps`", "ps"),
                ("`logs --tail 20`", "logs"),
                ("`exec -T`", "exec"),
                ("`cp` of a small file", "cp"),
                ("`run --rm -T --no-deps`", "run"),
                ("`up -d --build` without a change", "unchanged"),
                ("From a changed line until it runs", "change"),
                ("Downtime of `restart`", "restart"),
                ("Downtime of `up --force-recreate`", "recreate"),
            )
        )) for size, size_text in (("one", "One service"), ("twenty", "Twenty services"))),
        Table(("Only in cloudless", "One service", "Twenty services"), tuple(
            (label, f"{name}_one_cloudless", f"{name}_twenty_cloudless") for label, name in (
                ("`status`", "status"),
                ("`plan`", "plan"),
                ("From `rollback` until the old code runs", "rollback"),
                ("`backup list`", "backups"),
                ("From `console` until the browser shows the project", "console"),
                ("The library's `compose.ps` on an open connection", "library"),
            )
        )),
    ), method=(
        "Each service has a volume and its own build context, with a common base image of 450 MB. It has a route in "
        "cloudless, and a published port in Docker Compose. `ps`, `logs` and `up --build` apply to all services, and "
        "the other compared commands and the code change to one of them. cloudless builds on the client, and Docker "
        "Compose on its server. All engines are Docker 28 with the containerd image store. A prober next to the server "
        "requests the service every 20 ms. Downtime is the gap between its old and new responses, and includes the "
        "time for which the proxy holds requests. The measurements start after the first backups.\n\n"
        "Three ratios miss [their goals](benchmarks.md#missed-goals), and have these profiles with one "
        "service. An `up` without a change spends 36% of its time on importing modules, 26% on Docker's cached build, "
        "25% on waiting for the server, and 13% on its checks.\n\n"
        "A changed line spends 22% of its time on the client's start and checks, 21% on the build, 14% on the export "
        "and upload, and 5% on storing the release. The container's replacement takes the remaining 37%, of which a "
        "fifth is the restore point.\n\n"
        "In the downtime of `restart`, Docker's stop and start take 55%, which alone is more than Docker Compose's "
        "downtime. cloudless replaces the container instead of restarting it, and creates the new one only after the "
        "old one has released its volumes. That adds the assignment (5%), the image's inspection (7%), the network "
        "rules (6%), the creation (7%) and the copy of the container's files (4%). Draining the connections takes 5%, "
        "and the readiness check and the release of held requests take 10%."
    )),
    Layout(("first_deploy",), "First deployment",
        "The same project is deployed with a new 450 MB base image, which all three nodes must load. The baseline is "
        "`docker save | ssh docker load`, which starts no container.", (
        Table(("Link of the build host", "cloudless on three nodes", "Baseline"), (
            ("Unlimited; the baseline loads two hosts, one after the other", "fast_cloudless", "fast_pipe"),
            ("50 Mbit/s; the baseline loads one host through gzip", "slow_cloudless", "slow_pipe"),
        )),
    )),
    Layout(("peers",), "Comparison with Docker Swarm",
        "Both clusters have three nodes and three coordinators or managers. They use TLS and the same Docker engines, "
        "image and type of bridge network.", (
        Table(("Time to", "cloudless", "Swarm"), (
            ("Start one container", "one", "one_swarm"),
            ("Start 30 containers", "many_30", "many_30_swarm"),
            ("Start 100 containers", "many_100", "many_100_swarm"),
            ("List the workloads with the CLI", "list", "list_swarm"),
            ("Set a node label after the leader is killed", "failover", "failover_swarm"),
            ("Set a node label after the etcd leader is killed", "raft_failover"),
        )),
    ), method=(
        "Swarm has one leader, whereas cloudless and its etcd each elect their own. Setting a label needs only the "
        "etcd leader, so only the last row includes an election for cloudless."
    )),
    Layout(("peers", "memory"), "Memory use",
        "Every node runs an agent and Docker. A coordinator's host also runs an etcd member.", (
        Table(("Resident memory", "Idle cluster", "100 containers on three nodes", "Swarm with 100 containers"), (
            ("Coordinator", "coordinator_idle_tls", "coordinator_memory"),
            ("etcd member", "", "etcd_memory"),
            ("Agent", "agent_idle_tls", "agent_memory"),
            ("Docker daemon", "", "dockerd_memory", "dockerd_memory_swarm"),
        )),
    ), method=(
        "The idle cluster is a development cluster with TLS and one small workload. With containers, the agent's "
        "figure includes its DNS server. The table excludes containerd and its shims, and applies to Python 3.11. "
        "Newer versions need more memory: with Python 3.15, the same idle cluster takes 133 MB per coordinator and "
        "90.5 MB per agent. The goals are 140 MB and 100 MB."
    )),
    Layout(("services",), "Service addresses and HTTPS",
        "Three nodes run 200 services with one route each and 1,000 tasks in total. The baselines are a single "
        "nftables rule for connections, and for HTTPS a standalone Caddy server with one route that logs only the "
        "status, the route and a hash of each request.", (
        Table(("Measurement", "Result", "Relative to the baseline"), (
            ("New connections to a service address", "connections", "connections_to_plain%"),
            ("HTTPS GET requests", "gets", "gets_to_plain%"),
            ("HTTPS POST requests", "posts", "posts_to_plain%"),
            ("Longest time until all proxies use a started task", "new_proxy_max"),
            ("Longest time until no proxy uses a removed task", "gone_proxy_max"),
        )),
    ), method=(
        "The proxy opens a new connection to the task for each POST request, so that it can retry safely. The "
        "standalone server reuses its connections."
    )),
    Layout(("proxy",), "Cost of the request log",
        "One node has one route, whose task responds immediately. The baseline is a release without request IDs, "
        "stored requests and response times.", (
        Table(("Measurement", "Result", "Baseline"), (
            ("HTTPS GET throughput, relative to the baseline", "gets_ratio%"),
            ("The same, relative to release 0.14, which has the log but no check for floods", "gets_previous_ratio%"),
            ("CPU time of Caddy per request", "caddy_cpu", "caddy_cpu_baseline"),
            ("CPU time of the agent per request", "agent_cpu", "agent_cpu_baseline"),
        )),
    ), method=(
        "The releases take turns, and their agents read the log during the load. The load generator and the task "
        "share the CPUs with the proxy. Single rounds vary by up to a fifth, so the figures come from `--repeat 15`."
    )),
    Layout(("flood",), "Floods",
        "200 anonymous clients loop on an application with four workers and 100 ms per page, while a signed-in visitor "
        "browses it. Another route serves 300 anonymous long polls.", (
        Table(("Measurement", "Result"), (
            ("Time until the visitor's pages take less than a second", "fast_from"),
            ("The visitor's slowest page in the second minute", "signed_in_max"),
            ("Pages per second, relative to the application's maximum", "throughput%"),
            ("Longest delay of a long poll", "poll_delay_max"),
        )),
    ), method="The routes have the default settings. The clients share the CPUs with the cluster."),
    Layout(("idle",), "Idle services",
        "One agent runs 40 idle containers, each with a route and a volume.", (
        Table(("Measurement", "Result", "Release 0.14"), (
            ("CPU use of the agent and its child processes", "agent", "agent_baseline"),
            ("Memory of the agent", "memory"),
        )),
    ), method="Each release is measured for one minute, after its port scans have reached their longest interval."),
    Layout(("encryption",), "Encryption between nodes",
        "iperf3 sends one TCP stream to a service address on another node. The baseline is a WireGuard tunnel without "
        "firewall or routing rules.", (
        Table(("Measurement", "Result", "Baseline", "Relative to the baseline"), (
            ("`wireguard-go` of 2025", "encrypted", "plain_tunnel", "encrypted_to_plain%"),
            ("`wireguard-go` of 2022", "encrypted_older", "plain_tunnel_older", "encrypted_to_plain_older%"),
        )),
    ), method="The test machine's kernel has no WireGuard, so the section measures two versions of `wireguard-go` in "
    "`PATH`. The older one, from Debian 12, does not batch packets, so each of them passes NAT and the firewall."),
    Layout(("volumes",), "Protected volumes",
        "A PostgreSQL database in a pool file is replicated to a standby every 10 seconds over mutual TLS.", (
        Table(("Measurement", "Result", "Transferred data"), (
            ("Transactions on an unprotected volume", "unprotected"),
            ("Transactions in the pool, without snapshots or a standby", "pooled"),
            ("Transactions on a protected volume", "protected"),
            ("First copy", "full", "full_size"),
            ("First copy with plain `btrfs send` and `btrfs receive`", "plain"),
            ("Incremental copy at 50 transactions per second", "cycle", "cycle_size"),
            ("Incremental copy at peak load", "peak_cycle", "peak_cycle_size"),
            ("New standby of a 5 GB volume after a reboot", "", "reboot_sent"),
        )),
    ), method=(
        "pgbench runs with 8 clients at scale 40. The standby shares the database's disk and CPUs, so the protected "
        "throughput includes the cost of both nodes. First copies start with an empty page cache and include the "
        "flush to disk. The reboot uses simulated tasks that write about 25 MB.\n\n"
        "Most of the cost is in the pool. For each commit, Btrfs writes its log twice and flushes the disk twice, "
        "through a loop device. The share of this work is largest on a fast disk, such as this one. Filling the pool "
        "file with zeros gains less than 10%, and only until Btrfs has used each block once, so cloudless omits it. "
        "Turning off PostgreSQL's `wal_recycle` and `wal_init_zero` gains about 7%."
    )),
    Layout(("hosts",), "The first protect", "A shop with 50 MB of data in three volumes runs on three hosts.", (
        Table(("Measurement", "Result"), (
            ("Time until `protect` returns", "protect"),
            ("Lines of output, without the progress", "protect_lines"),
        )),
    ), method=(
        "The shop has PostgreSQL, and three images that share a base of 470 MB. The target is an SFTP server. The "
        "command is measured once, in a new cluster, and is CPU-bound here. The largest costs are restic's key "
        "derivation for seven new repositories, the standby nodes' loading of the images, and the images' upload."
    )),
    Layout(("hosts",), "Idle and slow hosts", "The idle figures are totals for three hosts with all their processes.", (
        Table(("Idle cluster", "CPU", "Disk writes per day", "Skipped replication cycles"), (
            ("No project", "empty_cpu", "empty_writes"),
            ("Twenty unchanged protected volumes", "volumes_cpu", "volumes_writes", "volumes_skipped%"),
            ("Ten protected PostgreSQL projects", "projects_cpu", "projects_writes", "projects_skipped%"),
        )),
        Table(("Time until PostgreSQL accepts clients", "cloudless", "Docker Compose"), (
            ("All ten projects, after a power cut of their host and the leader", "recovery"),
            ("A restart on a host with a quarter of a core", "restart", "restart_baseline"),
        )),
        Table(("pgbench on a protected volume", "Relative to a standby alone"), (
            ("Transactions with a streamed log", "streaming_ratio%"),
        )),
    ), method=(
        "Each idle figure is extrapolated from one minute, shortly after the deployment and without encryption. It "
        "omits the hourly transfer of unchanged volumes. Without a project, etcd uses half of the CPU time, the "
        "coordinators a third and the agents a tenth, mostly for heartbeats. With volumes, etcd commits the renewal of "
        "the standbys every ten seconds, and each agent tests its disk and its pool. These flushes cause nearly all "
        "writes.\n\n"
        "The slow host also runs a coordinator, and runs no cloudless "
        "service while Docker Compose is measured. `compose restart` returns later, because it observes the new task. "
        "pgbench runs with 8 clients at scale 10, three times for one minute in each mode. Both hosts and the backup "
        "target share its disk and CPUs, so single runs vary widely."
    )),
    Layout(("restore_points",), "Restore points",
        "The benchmark releases a one-line change of a shop with PostgreSQL, a migration job and three "
        "volumes, while a visitor places orders.", (
        Table(("Measurement", "15 MB of tables", "5 GB of tables"), (
            ("Time that the first restore point adds", "small_first", "large_first"),
            ("Time that a later restore point adds", "small_later", "large_later"),
            ("Time until a later release is served", "small_serving", "large_serving"),
            ("Slowest order during a release", "small_longest", "large_longest"),
            ("Failed orders", "small_failures", "large_failures"),
        )),
    ), method=(
        "The volumes are on ext4, so they are copied. A point adds the time from the release's commit to the start of "
        "its rollout, during which the old version serves. An order changes few of the database's files, and a later "
        "point copies only those."
    )),
    Layout(("backup",), "Volume backups",
        "An agent backs up the volume of a running task to an empty repository on the same disk, and restores it.", (
        Table(("Measurement", "1 GB", "5 GB", "200,000 files of 1 kB"), (
            ("Staging copy, including the freeze", "staging_1", "staging_5", "staging_files"),
            ("Time for which the task is frozen", "freeze_1", "freeze_5", "freeze_files"),
            ("Upload", "backup_1", "backup_5", "backup_files"),
            ("Restore, including the flush to disk", "restore_1", "restore_5", "restore_files"),
            ("Deletion of the staging copy", "cleanup_1", "cleanup_5", "cleanup_files"),
            ("Verification", "", "", "verify_files"),
            ("Peak memory of the agent, without child processes", "memory_1", "memory_5", "memory_files"),
            ("Upload time relative to plain restic", "backup_to_plain_1%", "backup_to_plain_5%"),
            ("Restore time relative to plain restic", "restore_to_plain_1%", "restore_to_plain_5%"),
        )),
    ), method=(
        "In the 1 GB and 5 GB volumes, half of the data is compressible, and only a small log file changes. The small "
        "files are in one directory, where the task adds up to 20 per second. The 1 GB times come from three rounds. "
        "The others come from one round, and vary with the speed of the disk."
    )),
)
# fmt: on
