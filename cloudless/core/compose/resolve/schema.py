"""The schema of a Compose file, which maps each key to the validator for its value.

The conversion can rely on the type of every key listed here. Unknown keys are passed through unchanged.
"""

from __future__ import annotations

from cloudless.core.compose.resolve import short_syntax
from cloudless.core.compose.resolve.command_parser import command, health_test
from cloudless.core.compose.resolve.mounts import device, mount, resolve_device
from cloudless.core.compose.resolve.ports import exposed, ports
from cloudless.core.compose.resolve.quantities import duration, file_mode, size
from cloudless.core.compose.resolve.route_options import with_route_options
from cloudless.core.compose.resolve.short_syntax import declaration, names_or_mapping
from cloudless.core.compose.resolve.validators import (
    Validator,
    anything,
    choice,
    count,
    flag,
    identifier,
    integer,
    list_of,
    local_path,
    mapping_of,
    number,
    or_null,
    or_short,
    pairs,
    record,
    scalar_text,
    text,
)

RESOURCES = ("networks", "volumes", "secrets", "configs")


def _each(validator: Validator, keys: str) -> dict[str, Validator]:
    return dict.fromkeys(keys.split(), validator)


_STRINGS = list_of(text)
_OPTIONS = mapping_of(lambda node, context: node.with_value("") if node.value is None else scalar_text(node, context))
_VARIABLES = pairs(unset=None)
_ULIMITS = mapping_of(short_syntax.ulimit)
_FILE_REFERENCES = list_of(
    or_short("source", record({**_each(text, "source target uid gid"), "mode": file_mode}, required=("source",)))
)
_HOOK = record(
    {
        "command": command,
        **_each(text, "user working_dir image"),
        **_each(flag, "privileged per_replica"),
        "environment": _VARIABLES,
    },
    nullable=("command",),
)
_BUILD = record(
    {
        "context": short_syntax.build_context,
        **_each(text, "dockerfile dockerfile_inline target network isolation"),
        **_each(_STRINGS, "cache_from cache_to entitlements platforms tags"),
        **_each(flag, "no_cache privileged pull"),
        **_each(scalar_text, "provenance sbom"),
        "additional_contexts": pairs(short_syntax.build_context),
        "args": _VARIABLES,
        "extra_hosts": short_syntax.extra_hosts,
        "labels": pairs(),
        "no_cache_filter": list_of(text, allow_single=True),
        "secrets": _FILE_REFERENCES,
        "shm_size": size,
        "ssh": short_syntax.ssh_keys,
        "ulimits": _ULIMITS,
    }
)
_UPDATE = record(
    {
        "parallelism": count,
        **_each(duration, "delay monitor"),
        "failure_action": text,
        "max_failure_ratio": number,
        "order": choice("start-first", "stop-first"),
    }
)
_RESERVATIONS = record(
    {
        "cpus": number,
        "memory": size,
        "devices": list_of(short_syntax.device_request),
        "generic_resources": list_of(record({"discrete_resource_spec": record({"kind": text, "value": integer})})),
    }
)
_DEPLOY = record(
    {
        "replicas": count,
        "resources": record(
            {"limits": record({"cpus": number, "memory": size, "pids": integer}), "reservations": _RESERVATIONS}
        ),
        "placement": record(
            {"constraints": _STRINGS, "preferences": list_of(record({"spread": text})), "max_replicas_per_node": count}
        ),
        "restart_policy": record({"condition": text, **_each(duration, "delay window"), "max_attempts": count}),
        **_each(_UPDATE, "update_config rollback_config"),
        **_each(text, "mode endpoint_mode"),
        "labels": pairs(),
    }
)
_WATCH = record(
    {
        "path": local_path,
        **_each(text, "action target"),
        **_each(list_of(text, allow_single=True), "ignore include"),
        "exec": _HOOK,
        "initial_sync": flag,
    }
)
_HEALTHCHECK = record(
    {
        "test": health_test,
        **_each(duration, "interval timeout start_period start_interval"),
        "retries": count,
        "disable": flag,
    }
)
_DEPENDENCY = record(
    {
        "condition": choice("service_started", "service_healthy", "service_completed_successfully"),
        **_each(flag, "restart required"),
    }
)
_ATTACHMENT = record(
    {
        **_each(_STRINGS, "aliases link_local_ips"),
        **_each(text, "ipv4_address ipv6_address interface_name mac_address"),
        **_each(integer, "priority gw_priority"),
        "driver_opts": _OPTIONS,
    }
)
_ENV_FILE = record({"path": local_path, "required": flag, "format": choice("raw", "")}, required=("path",))

SERVICE = record(
    {
        **_each(text, "image restart user cgroup_parent container_name cpuset domainname hostname ipc isolation"),
        **_each(text, "mac_address network_mode pid platform runtime stop_signal userns_mode uts working_dir"),
        **_each(flag, "attach init oom_kill_disable privileged read_only stdin_open tty use_api_socket"),
        **_each(integer, "cpu_count cpu_period cpu_quota cpu_shares oom_score_adj pids_limit"),
        **_each(number, "cpus cpu_percent"),
        **_each(size, "mem_limit mem_reservation mem_swappiness memswap_limit shm_size"),
        **_each(_STRINGS, "cap_add cap_drop device_cgroup_rules dns_opt external_links links profiles security_opt"),
        **_each(list_of(text, allow_single=True), "dns dns_search tmpfs"),
        **_each(pairs(), "annotations labels sysctls"),
        **_each(command, "command entrypoint"),
        **_each(_FILE_REFERENCES, "configs secrets"),
        **_each(list_of(_HOOK), "pre_start post_start pre_stop"),
        "build": or_short("context", _BUILD),
        "cgroup": choice("host", "private"),
        "depends_on": names_or_mapping(_DEPENDENCY, condition="service_started", required=True),
        "deploy": _DEPLOY,
        "develop": record({"watch": list_of(_WATCH)}),
        "devices": list_of(device),
        "env_file": list_of(or_short("path", _ENV_FILE), allow_single=True),
        "environment": _VARIABLES,
        "expose": list_of(exposed),
        "extends": or_short("service", record(_each(text, "service file"), required=("service",))),
        "extra_hosts": short_syntax.extra_hosts,
        "gpus": short_syntax.gpus,
        "group_add": list_of(scalar_text),
        "healthcheck": _HEALTHCHECK,
        "label_file": list_of(local_path, allow_single=True),
        "logging": record({"driver": text, "options": _OPTIONS}),
        "networks": names_or_mapping(or_null(_ATTACHMENT)),
        "ports": ports,
        "pull_policy": short_syntax.pull_policy,
        "scale": count,
        "stop_grace_period": duration,
        "storage_opt": _OPTIONS,
        "ulimits": _ULIMITS,
        "volumes": list_of(mount),
        "volumes_from": _STRINGS,
        "x-cloudless": with_route_options(mapping_of(anything)),
    },
    nullable=("command", "entrypoint", "deploy", "develop", "pid", "x-cloudless"),
)

_SUBNET = record({**_each(text, "subnet ip_range gateway"), "aux_addresses": _OPTIONS})
_NETWORK = declaration(
    {
        "driver": text,
        "driver_opts": _OPTIONS,
        "ipam": record({"driver": text, "config": list_of(_SUBNET), "options": _OPTIONS}),
        **_each(flag, "attachable enable_ipv4 enable_ipv6 internal"),
    }
)
_VOLUME = declaration({"driver": text, "driver_opts": _OPTIONS})
_CONTENT = {"file": local_path, **_each(text, "environment template_driver")}
_INCLUDE = record(
    {
        "path": list_of(text, allow_single=True),
        "env_file": list_of(local_path, allow_single=True),
        "project_directory": local_path,
    },
    required=("path",),
)

FILE = record(
    {
        "services": mapping_of(
            lambda node, context: SERVICE(node.with_value({}) if node.value is None else node, context),
            validate_names=True,
        ),
        "volumes": mapping_of(
            lambda node, context: resolve_device(_VOLUME(node, context), context), validate_names=True
        ),
        "networks": mapping_of(_NETWORK),
        "secrets": mapping_of(declaration({**_CONTENT, "driver": text, "driver_opts": _OPTIONS}), validate_names=True),
        "configs": mapping_of(declaration({**_CONTENT, "content": text}), validate_names=True),
        "include": list_of(or_short("path", _INCLUDE)),
        "name": text,
        "version": lambda node, _: node.with_value(node.source_text),
        "x-cloudless": record({"safeReleases": flag, "confirmRisks": flag, "cluster": identifier}),
    }
)
