"""The top-level commands. `overview` selects the commands that `cloudless --help` lists."""

from __future__ import annotations

_COMPOSE = "cloudless.cli.commands.compose"
COMMANDS = {
    "up": (f"{_COMPOSE}.short_forms:up", "Deploy a Compose project. Same as `compose up --build -d`."),
    "plan": (f"{_COMPOSE}.short_forms:plan", "Show what `up` would change."),
    "ps": (f"{_COMPOSE}.services:ps", "List the tasks of the project's services."),
    "logs": (f"{_COMPOSE}.short_forms:logs", "Print the logs of the project's services."),
    "exec": (f"{_COMPOSE}.exec_and_run:exec_", "Run a command in a running service."),
    "rollback": (f"{_COMPOSE}.releases:rollback", "Restore an earlier release of the project."),
    "down": (f"{_COMPOSE}.deploy:down", "Remove the project's services but keep their volumes."),
    "protect": (
        "cloudless.cli.commands.protect.project:protect",
        "Set up backups, standbys and notifications for a project.",
    ),
    "status": ("cloudless.cli.commands.status:status", "Show the problems, the projects and the servers."),
    "doctor": (
        "cloudless.cli.commands.cluster.doctor:doctor",
        "Diagnose problems and suggest fixes. Same as `cluster doctor`.",
    ),
    "cluster": (
        "cloudless.cli.commands.cluster.command_group:cluster",
        "Manage the cluster and its coordinators: create, status, members, what-if.",
    ),
    "node": (
        "cloudless.cli.commands.node:node",
        "Manage the machines that run tasks: list, add, reboot, retire, drain.",
    ),
    "upgrade": ("cloudless.cli.commands.hosts.upgrade:upgrade", "Upgrade the cluster to the version of this CLI."),
    "workload": (
        "cloudless.cli.commands.workload.command_group:workload",
        "Manage workloads: apply, list, scale, explain, logs, delete.",
    ),
    "compose": (
        "cloudless.cli.commands.compose.command_group:compose",
        "Run a Compose project: up, plan, ps, logs, exec, down.",
    ),
    "task": (
        "cloudless.cli.commands.task:task",
        "Inspect, restart and stop tasks: list, get, logs, exec, restart, stop.",
    ),
    "volume": (
        "cloudless.cli.commands.volume:volume",
        "Manage persistent volumes: list, get, move, adopt, release, delete.",
    ),
    "backup": (
        "cloudless.cli.commands.backup.root:backup",
        "Back up and restore volumes: target, enable, run, list, restore.",
    ),
    "namespace": (
        "cloudless.cli.commands.namespace:namespace",
        "List namespaces and change their settings.",
    ),
    "secret": (
        "cloudless.cli.commands.secret:secret",
        "Manage secrets for tasks: set, list, delete.",
    ),
    "config": (
        "cloudless.cli.commands.config:config",
        "Manage configuration files for tasks: set, list, get, delete.",
    ),
    "image": (
        "cloudless.cli.commands.artifacts:image",
        "Manage images that are stored in the cluster: push, list, delete.",
    ),
    "folder": ("cloudless.cli.commands.artifacts:folder", "Manage folders that tasks mount: push, list, delete."),
    "ingress": ("cloudless.cli.commands.ingress:ingress", "List and troubleshoot HTTP routes: list, explain."),
    "network": (
        "cloudless.cli.commands.network:network",
        "Configure service addresses, proxy nodes and ACME: get, set.",
    ),
    "preview": (
        "cloudless.cli.commands.preview:preview",
        "Manage temporary copies of a project: enable, list, disable.",
    ),
    "dns": ("cloudless.cli.commands.dns:dns", "Let the cluster manage DNS records: add, list, adopt, delete."),
    "certificate": (
        "cloudless.cli.commands.certificate:certificate",
        "Manage the HTTPS certificates of routes: list, set, delete, renew, root.",
    ),
    "registry": (
        "cloudless.cli.commands.registry:registry",
        "Manage credentials for private registries: login, list, logout.",
    ),
    "events": ("cloudless.cli.commands.events:events", "List or follow cluster events."),
    "problem": ("cloudless.cli.commands.problem:problem", "Silence a known problem for a time: silence, unsilence."),
    "notify": (
        "cloudless.cli.commands.notify:notify",
        "Send problems to email, chat or a webhook: add, list, test, delete.",
    ),
    "console": ("cloudless.cli.commands.console.command_group:console", "Open, publish or share the web console."),
    "user": ("cloudless.cli.commands.user:user", "Manage users: invite, list, grant, remove."),
    "token": ("cloudless.cli.commands.token:token", "Manage join tokens for coordinators, agents and users."),
    "credential": (
        "cloudless.cli.commands.credential:credential",
        "Manage credentials for CI pipelines: create, list, revoke.",
    ),
    "identity": ("cloudless.cli.commands.identity:identity", "List and revoke identities."),
    "ca": ("cloudless.cli.commands.ca:ca", "Manage the certificate authorities and the cluster key."),
    "login": ("cloudless.cli.commands.login:login", "Sign in to a cluster with a token."),
    "logout": ("cloudless.cli.commands.login:logout", "Remove a context and its key from this machine."),
    "whoami": ("cloudless.cli.commands.login:whoami", "Show your identity and permissions."),
    "context": (
        "cloudless.cli.commands.login:context",
        "Manage and switch between cluster contexts: list, use, delete.",
    ),
    "dev": ("cloudless.cli.commands.dev:dev", "Run a test cluster on this machine."),
    "coordinator": ("cloudless.cli.commands.run:coordinator", "Install or run a coordinator."),
    "agent": ("cloudless.cli.commands.run:agent", "Install or run an agent."),
    "etcd": (
        "cloudless.cli.commands.etcd:etcd",
        "Manage the etcd binary for coordinators on this machine: show, fetch, import.",
    ),
    "version": ("cloudless.cli.commands.version:version", "Print the version."),
    "completion": (
        "cloudless.cli.commands.completion:completion",
        "Print the completion script for bash, zsh or fish.",
    ),
}
LINUX_ONLY = ("agent", "coordinator", "dev", "etcd")
GROUP_BY_VERB = {
    **dict.fromkeys(("get", "list", "describe", "inspect", "apply", "delete", "scale", "explain"), "workload"),
    **dict.fromkeys("build cp history kill ls pull restart rm run start stats stop top".split(), "compose"),
    **dict.fromkeys(("add", "cordon", "uncordon", "drain", "label", "reboot", "retire"), "node"),
    **dict.fromkeys(("create", "members", "leader"), "cluster"),
    "restore": "backup",
    "invite": "user",
    "drill": "dev",
}
"""Maps each verb that users of verb-first tools may type to a command group that supports the verb."""
