"""Declare the container and security fields of a manifest."""

from __future__ import annotations

from functools import partial

from cloudless.core.manifest import container, security_context, security_options, tmpfs
from cloudless.core.manifest.declarations import privilege_rules
from cloudless.core.manifest.fields.declaration import Field, NamedRecords, Record, RecordList, gate_raised_limit
from cloudless.core.manifest.fields.value_types import (
    FLAG,
    MEMORY,
    NAME_OR_NUMBER,
    TEXT,
    AnyOf,
    Custom,
    Integer,
    Literals,
    TextList,
)
from cloudless.core.model import CAPABILITIES, RLIMIT_NAMES, Device, Rlimit
from cloudless.core.model.container import OOM_SCORE_MAX

_DNS_LIST = TextList(container.ITEMS_MAX)

_DEVICE = Record(
    Device,
    (
        Field(
            "path",
            "path",
            Custom(container.read_device_path, TEXT),
            "The path of a device on the node, or of a directory of devices such as `/dev/snd`.",
            required=True,
            is_shorthand=True,
            privilege=True,
            label="path below `/dev`",
        ),
        Field(
            "containerPath",
            "container_path",
            Custom(container.read_device_path, TEXT),
            "The path of the device inside the container.",
            label="path below `/dev`",
            default_label="same as `path`",
        ),
    ),
)
CONTAINERS = (
    Field(
        "tty",
        "container.tty",
        FLAG,
        "Allocates a terminal for the container's main process. All output is then logged as stdout.",
    ),
    Field(
        "stdin",
        "container.stdin",
        FLAG,
        "Keeps the container's standard input open, so that an interactive shell does not exit.",
    ),
    Field(
        "hostname",
        "container.hostname",
        Custom(container.read_hostname, TEXT),
        "The host name of the container. By default, it is generated and kept across restarts.",
        label="name",
    ),
    Field(
        "domainname",
        "container.domainname",
        Custom(container.read_hostname, TEXT),
        "The domain of the container. `hostname -f` prints the host name followed by this domain.",
        label="name",
    ),
    Field(
        "extraHosts",
        "container.extra_hosts",
        Custom(container.read_extra_hosts, container.EXTRA_HOSTS),
        "Additional host names and their IP addresses, such as `db: 10.0.0.7`. Use `host-gateway` for the address of "
        "the node.",
    ),
    Field(
        "dns.servers",
        "container.dns.servers",
        Custom(container.read_dns_servers, _DNS_LIST),
        "The IP addresses of the DNS servers that the container uses.",
        reported_as="dns",
    ),
    Field(
        "dns.search",
        "container.dns.search",
        Custom(container.read_dns_search, _DNS_LIST),
        "The search domains that the container uses to resolve short names.",
        reported_as="dns",
    ),
    Field(
        "dns.options",
        "container.dns.options",
        Custom(container.read_dns_options, _DNS_LIST),
        "Resolver options from resolv.conf(5), such as `ndots:2`.",
        reported_as="dns",
    ),
    Field(
        "dns.clusterFirst",
        "container.dns.cluster_first",
        FLAG,
        "Resolves [cluster names first](../guides/networking.md#use-your-own-dns-servers), so that `dns.servers` and "
        "`dns.search` apply only to other names.",
    ),
    Field(
        "previewDiskLimit",
        "container.preview_disk_mb",
        MEMORY,
        "The cluster sets this field in a [preview](../guides/previews.md), and rejects it elsewhere.",
    ),
    Field(
        "shmSize",
        "container.shm_mb",
        MEMORY,
        "The size of `/dev/shm`. If it is 0, Docker's default of 64 MiB applies.",
    ),
    Field(
        "sysctls",
        "container.sysctls",
        container.SYSCTLS,
        "Kernel parameters to set for the container, such as `net.core.somaxconn: 1024`.",
        privilege=privilege_rules.find_unsafe_sysctls,
    ),
    Field(
        "hostNetwork",
        "container.host_network",
        FLAG,
        "Runs the container in the node's network. The container then listens directly on the node's ports, so you "
        "cannot set `containerPort`.",
        privilege=True,
    ),
    Field(
        "hostPid",
        "container.host_pid",
        FLAG,
        "Shares the node's PID namespace, so that the container can see the node's processes.",
        privilege=True,
    ),
    Field(
        "hostIpc",
        "container.host_ipc",
        FLAG,
        "Shares the node's shared memory and semaphores with the container. `shmSize` then has no effect.",
        privilege=True,
    ),
    Field(
        "oomScoreAdj",
        "container.oom_score_adj",
        Integer(-OOM_SCORE_MAX, OOM_SCORE_MAX),
        "If the node runs out of memory, a container with a higher value is stopped first, and one with -1000 never. "
        "A value of -900 or less is a privilege, because the agent and the coordinator have that value.",
        since="0.15",
        privilege=privilege_rules.find_oom_score,
    ),
    Field(
        "sidecarOf.workload",
        "container.sidecar_of.workload",
        Custom(container.read_owner, TEXT),
        "Makes each task a sidecar of a task of this workload (the owner). The sidecar runs on the owner's node and "
        "joins the selected namespaces of the owner's container.",
        label="name",
    ),
    Field(
        "sidecarOf.network",
        "container.sidecar_of.network",
        FLAG,
        "Joins the owner's network namespace. The sidecar then has the owner's address, names, ports and DNS settings.",
    ),
    Field("sidecarOf.pid", "container.sidecar_of.pid", FLAG, "Joins the owner's PID namespace."),
    Field(
        "sidecarOf.ipc",
        "container.sidecar_of.ipc",
        FLAG,
        "Joins the owner's IPC namespace. The owner must set `shareableIpc`.",
    ),
    Field(
        "sidecarOf.exec",
        "container.sidecar_of.exec",
        FLAG,
        "Runs the command of a scheduled workload inside the owner's container, like `docker exec`. See "
        "[jobs](../guides/jobs.md#run-a-job-inside-a-running-container).",
    ),
    Field(
        "sidecarOf.whenReady",
        "container.sidecar_of.when_ready",
        FLAG,
        "Delays every start of the sidecar until the owner's task is ready, for example until a VPN is connected.",
    ),
    Field(
        "sidecarOf.privilegedOwner",
        "container.sidecar_of.privileged_owner",
        FLAG,
        "Allows the sidecar to join a task that has privileges, such as a host path or an added capability. The "
        "sidecar could use these privileges through the shared namespaces.",
        privilege=True,
    ),
    Field(
        "shareableIpc",
        "container.shareable_ipc",
        FLAG,
        "Allows sidecars to join the container's IPC namespace, which includes `/dev/shm`.",
    ),
    Field(
        "tmpfs",
        "container.tmpfs",
        Custom(tmpfs.read_tmpfs, tmpfs.MOUNTS),
        'In-memory directories and their mount options, such as `/run: size=64m,exec` or `/tmp: ""`.',
    ),
    Field(
        "devices",
        "container.devices",
        RecordList(
            _DEVICE,
            container.ITEMS_MAX,
            "a device path or a mapping with a `path` field",
            complete=container.check_device,
        ),
        "Devices to pass from the node to the container. The devices must exist on the node. You can write an entry "
        "as a plain path.",
    ),
    Field(
        "containerLabels",
        "container.labels",
        Custom(container.read_container_labels, container.LABELS),
        "Docker labels to set on the container, for tools on the node that read them.",
        since=gate_raised_limit("0.15", "container.labels", 64),
    ),
)

_CAPABILITIES = Custom(security_context.read_capabilities, TextList(len(CAPABILITIES)))
_RLIMIT_AMOUNT = Custom(
    security_context.read_rlimit_amount,
    AnyOf((Integer(0, security_context.AMOUNT_MAX), Literals(("unlimited",)))),
    security_context.format_rlimit_amount,
)
_RLIMIT = Record(
    Rlimit,
    (
        Field(
            "soft",
            "soft",
            _RLIMIT_AMOUNT,
            "The soft resource limit, which the kernel enforces. It must not exceed the `hard` limit.",
            required=True,
            label='number or "unlimited"',
        ),
        Field(
            "hard",
            "hard",
            _RLIMIT_AMOUNT,
            "The hard resource limit. The task can raise its soft limit up to this value.",
            required=True,
            label='number or "unlimited"',
        ),
    ),
)
SECURITY = (
    Field(
        "securityContext.privileged",
        "security_context.privileged",
        FLAG,
        "Gives the container full root access to the node that it runs on.",
        privilege=True,
        docker_only=True,
    ),
    Field(
        "securityContext.runAsUser",
        ("security_context.run_as_user", "security_context.run_as_user_name"),
        Custom(partial(security_context.read_owner, kind="user"), NAME_OR_NUMBER, security_context.format_owner),
        "The user that the task runs as. For a container, a user name is looked up in the image. For a process task, "
        "it is looked up on the node. By default, the executor or the image determines the user.",
        privilege=privilege_rules.find_process_user,
        label="name or number",
    ),
    Field(
        "securityContext.runAsGroup",
        ("security_context.run_as_group", "security_context.run_as_group_name"),
        Custom(partial(security_context.read_owner, kind="group"), NAME_OR_NUMBER, security_context.format_owner),
        "The group that the task runs as. Only containers accept a group name. By default, a process uses the "
        "primary group of its user on the node.",
        privilege=privilege_rules.find_process_group,
        docker_only=lambda spec: spec.security_context.run_as_group_name,
        label="name or number",
    ),
    Field(
        "securityContext.supplementalGroups",
        "security_context.supplemental_groups",
        Custom(
            security_context.read_groups,
            TextList(security_context.GROUPS_MAX, accepts_numbers=True),
            security_context.format_groups,
        ),
        "Additional groups for the container's user, specified by name or number.",
        docker_only=True,
    ),
    Field(
        "securityContext.options",
        "security_context.options",
        Custom(security_options.read_security_options, TextList(security_options.OPTIONS_MAX)),
        "Security options, as for Docker's `--security-opt`. You can use `no-new-privileges`, `apparmor=PROFILE`, "
        "`label=…`, `seccomp=unconfined` and `systempaths=unconfined`. Custom seccomp profiles are not supported.",
        privilege=privilege_rules.find_security_options,
        docker_only=True,
    ),
    Field(
        "securityContext.runAsNonRoot",
        "security_context.run_as_non_root",
        FLAG,
        "Prevents the task from running as root. If this field is `true`, cloudless rejects a container whose image "
        "runs as root. A process task runs as its own unprivileged user by default, unless you set `runAsUser`. To "
        "run a process task as the agent's user instead, set this field to `false`.",
        privilege=privilege_rules.find_agent_user,
    ),
    Field(
        "securityContext.readOnlyRoot",
        "security_context.read_only_root",
        FLAG,
        "Makes the root file system read-only. The task can still write to its volumes. A task that uses the "
        "`process` executor can also write to its home and temporary directories.",
        aliases=("readOnlyRootFilesystem",),
    ),
    Field(
        "securityContext.capabilities.add",
        "security_context.add_capabilities",
        _CAPABILITIES,
        "Linux capabilities to add. Use the names from capabilities(7), with or without `CAP_`, or `ALL`.",
        privilege=privilege_rules.find_added_capabilities,
        label="list",
    ),
    Field(
        "securityContext.capabilities.drop",
        "security_context.drop_capabilities",
        _CAPABILITIES,
        "Linux capabilities to drop. Use the same names as in the `add` field. The capabilities are dropped before "
        "`add` is applied.",
        label="list",
    ),
    Field(
        "securityContext.privateTmp", "security_context.private_tmp", FLAG, "Gives the task its own `/tmp` directory."
    ),
    Field(
        "securityContext.rlimits",
        "security_context.rlimits",
        Custom(
            partial(security_context.read_rlimits, bounds=_RLIMIT),
            NamedRecords(_RLIMIT, RLIMIT_NAMES, _RLIMIT_AMOUNT),
            partial(security_context.format_rlimits, bounds=_RLIMIT),
        ),
        "Per-process resource limits, with the names and units from setrlimit(2), such as `nofile: 1024`. A single "
        "value sets both the soft and the hard limit.",
        privilege=privilege_rules.find_scheduling_rlimits,
    ),
)
