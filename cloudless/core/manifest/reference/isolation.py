"""The fields that say how a container is set up, and what a task may do."""

from __future__ import annotations

from cloudless.core.manifest.reference.entry import Entry

CONTAINERS = (
    Entry("tty", "true or false", "Give the first process a terminal. All output is then stdout."),
    Entry("stdin", "true or false", "Keep its input open, so that a shell does not end."),
    Entry("hostname", "name", "The container's own name; default: its id."),
    Entry(
        "extraHosts",
        "mapping",
        "Further names with their IP addresses, like `db: 10.0.0.7`. `host-gateway` is the node's address.",
    ),
    Entry("dns.servers", "list, at most 64", "IP addresses of the DNS servers to ask."),
    Entry("dns.search", "list, at most 64", "Domains to look short names up in."),
    Entry("dns.options", "list, at most 64", "Options from resolv.conf(5), like `ndots:2`."),
    Entry("shmSize", "amount", "Size of `/dev/shm`; 0: Docker's default, 64 MiB."),
    Entry(
        "sysctls",
        "mapping",
        "Kernel settings of the container's own, like `net.core.somaxconn: 1024`.",
    ),
    Entry(
        "hostNetwork",
        "true or false",
        "Use the node's network. Ports are then the node's own: `containerPort` cannot be set.",
    ),
    Entry("hostPid", "true or false", "See the node's processes."),
    Entry("hostIpc", "true or false", "Use the node's shared memory and semaphores; `shmSize` then has no effect."),
    Entry(
        "tmpfs", "mapping", 'Directories in memory with their mount options, like `/run: size=64m,exec` or `/tmp: ""`.'
    ),
    Entry(
        "devices",
        "list, at most 64",
        "Devices of the node, which must have them. Short form: the path alone.",
    ),
    Entry("devices[].path", "path below `/dev`", "A device, or a directory like `/dev/snd`.", "required"),
    Entry("devices[].containerPath", "path below `/dev`", "Where the container finds it.", "the same"),
    Entry(
        "containerLabels",
        "mapping",
        "Labels that Docker shows of the container, for tools on the node that read them.",
    ),
)

SECURITY = (
    Entry(
        "securityContext.privileged",
        "true or false",
        "A container may do on its node whatever root may.",
    ),
    Entry(
        "securityContext.runAsUser",
        "name or number",
        "A user of the image, or for a process of the node; default: that of the executor or image.",
    ),
    Entry(
        "securityContext.runAsGroup",
        "name or number",
        "A name only for containers; default for processes: the user's group on the node.",
    ),
    Entry(
        "securityContext.supplementalGroups", "list, at most 64", "Further groups of a container, by name or number."
    ),
    Entry(
        "securityContext.options",
        "list, at most 16",
        "As Docker's `--security-opt`: `no-new-privileges`, `apparmor=PROFILE`, `label=…`, `seccomp=unconfined`, "
        "`systempaths=unconfined`. No seccomp profile.",
    ),
    Entry(
        "securityContext.runAsNonRoot",
        "true or false",
        "Without `runAsUser`, a process gets an unprivileged user of its own (default of new workloads), or "
        "with `false` the agent's. With `true`, a container whose image runs as root is refused.",
    ),
    Entry(
        "securityContext.readOnlyRoot",
        "true or false",
        "The task can write only to its volumes, a process also to its home and tmp.",
    ),
    Entry(
        "securityContext.capabilities.add",
        "list",
        "Names from capabilities(7), with or without `CAP_`, or `ALL`.",
    ),
    Entry("securityContext.capabilities.drop", "list", "As above; dropped before `add` applies."),
    Entry("securityContext.privateTmp", "true or false", "Give the task its own /tmp."),
    Entry(
        "securityContext.rlimits",
        "mapping",
        "Limits per process, with names and units from setrlimit(2), like `nofile: 1024`.",
    ),
    Entry(
        "securityContext.rlimits.*.soft",
        'number or "unlimited"',
        "The effective limit, if lower than `hard`.",
        "required",
    ),
    Entry(
        "securityContext.rlimits.*.hard",
        'number or "unlimited"',
        "The highest limit that the task may set.",
        "required",
    ),
)
