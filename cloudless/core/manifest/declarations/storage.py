"""Declare the manifest fields that provide volumes, configuration files and secrets to a task."""

from __future__ import annotations

from cloudless.core.manifest import file_permissions, files, secrets, volumes
from cloudless.core.manifest.declarations import privilege_rules
from cloudless.core.manifest.declarations.protection import PROTECT
from cloudless.core.manifest.fields.declaration import Computed, Field, Record, RecordList
from cloudless.core.manifest.fields.value_types import FLAG, NAME_OR_NUMBER, PATH, STORAGE, TEXT, Custom, Text
from cloudless.core.manifest.names import ITEM_NAME
from cloudless.core.model import ConfigFile, ExecutorKind, SecretUse, Volume

_PROCESS = (ExecutorKind.PROCESS,)

_VOLUME = Record(
    Volume,
    (
        Field(
            "name",
            "name",
            ITEM_NAME,
            "The name of the volume, which must be unique within the workload.",
            required=True,
            label="name, at most 32 characters",
        ),
        Field(
            "mountPath",
            "mount_path",
            Custom(volumes.read_mount_path, PATH),
            "The path at which the volume is mounted in the task.",
            required=True,
            label="absolute path",
        ),
        Field(
            "hostPath",
            "host_path",
            Custom(volumes.read_node_path, PATH),
            "A directory on the node to mount. A volume that sets only `name` and `mountPath` is an empty directory "
            "that is deleted with the task.",
            privilege=privilege_rules.find_host_path,
            label="absolute path",
        ),
        Field(
            "persistent",
            "persistent",
            FLAG,
            "Keeps the volume after the task or the workload is deleted. When a replica's task is replaced, the new "
            "task runs on the same node and gets the same volume. You cannot combine this field with `hostPath`, "
            "`size` or `mode: PER_NODE`. See [volumes](../guides/volumes.md).",
        ),
        Field(
            "shared",
            "shared",
            FLAG,
            "Lets several tasks use one persistent volume at the same time. These tasks all run on the same node. By "
            "default, each replica has its own volume, which one task uses at a time. This field also affects "
            "volumes that set `networkDrive` or `claim`, as described for those fields.",
        ),
        Field(
            "claim",
            "claim",
            Custom(volumes.read_plain_name, TEXT),
            "The name of a persistent volume that belongs to the namespace. This field requires `persistent`. Any "
            "number of workloads and replicas can mount the volume, and they all run on the node that stores it. By "
            "default, cloudless warns about multiple writers and blocks a second database server from using the "
            "volume. Set `shared` to disable both checks.",
            label="name",
        ),
        PROTECT,
        Field(
            "folder",
            "folder",
            Custom(volumes.read_plain_name, TEXT),
            "Mounts a folder that you uploaded with `cloudless folder push`. The folder is read-only and is "
            "available on every node. To copy the folder's files into a persistent volume instead, also set "
            "`persistent` and `claim`. If you later upload the folder again, cloudless updates the copies but keeps "
            "any file that was modified in the volume.",
            label="name of an uploaded folder",
        ),
        Field(
            "subPath",
            "sub_path",
            Custom(volumes.read_sub_path, PATH),
            "The path of a file or subdirectory to mount instead of the whole persistent volume or folder.",
            label="relative path",
            default_label="the whole volume",
        ),
        Field(
            "noCopy",
            "no_copy",
            FLAG,
            "Prevents a new volume from being populated with the files from the image.",
        ),
        Field(
            "propagation",
            "propagation",
            Custom(volumes.read_propagation, TEXT),
            "The mount propagation mode. With `rslave`, mounts that the node later creates below `hostPath` appear "
            "in the container. With `rshared`, mounts that the container creates also appear on the node.",
            privilege=privilege_rules.find_propagation,
            docker_only=True,
            label="`rprivate`, `rslave`, `rshared`, `private`, `slave` or `shared`",
            default_label="rprivate",
        ),
        Field(
            "networkDrive",
            "network_drive",
            Custom(volumes.read_node_path, PATH),
            "The mount point of the network drive that contains `hostPath`. The task can run on any node that mounts "
            "the drive. By default, one task at a time can write to the volume. Set `shared` to let tasks on several "
            "nodes write to it. See [volumes](../guides/volumes.md#network-drives).",
            label="absolute path",
        ),
        Field(
            "driver",
            "driver",
            Custom(volumes.read_driver, TEXT),
            "The Docker volume driver that mounts the volume. Use `local` or the name of a volume plugin.",
            privilege=privilege_rules.find_volume_plugin,
            unsupported_by=_PROCESS,
        ),
        Field(
            "driverOptions",
            "driver_options",
            volumes.DRIVER_OPTIONS,
            "Options for the volume driver. The `local` driver accepts `type`, `device` and `o`. Store passwords in "
            "a secret and pass them with `secrets[].driverOption`.",
            privilege=privilege_rules.find_local_driver_options,
            written=lambda volume: volume.driver,
        ),
        Field(
            "volumeName",
            "volume_name",
            Custom(volumes.read_docker_volume_name, TEXT),
            "The name of the volume in Docker. Unless you also set `driver`, you must create this Docker volume first.",
            privilege=True,
            unsupported_by=_PROCESS,
            default_label="derived from the workload name",
        ),
        Field(
            "readOnly",
            "read_only",
            FLAG,
            "Mounts the volume read-only. An uploaded folder that is mounted directly is always read-only. This "
            "field is rejected for an empty volume that only one task uses, because the volume would stay empty.",
            default=Computed(lambda _, folder, persistent: bool(folder) and not persistent, ("folder", "persistent")),
            written=lambda volume: volume.host_path or volume.read_only,
        ),
        Field(
            "size",
            "size_mb",
            STORAGE,
            "The maximum size of the volume, or 0 for no limit. You cannot combine it with `hostPath`.",
            unsupported_by=_PROCESS,
            default_label="0",
        ),
    ),
    key_order="name mountPath hostPath readOnly size persistent shared networkDrive driver driverOptions volumeName "
    "claim folder subPath noCopy propagation",
)
VOLUMES = Field(
    "volumes",
    "volumes",
    RecordList(_VOLUME, 64, "a mapping with name and mountPath", complete=volumes.check_volume),
    "The directories to mount into the task.",
)


def _declare_permissions() -> tuple[Field, ...]:
    """Return new declarations for each caller, so that the reference page lists them for both files and secrets."""
    return (
        Field(
            "mode",
            "mode",
            Custom(file_permissions.read_mode, NAME_OR_NUMBER, file_permissions.format_mode),
            'The [permissions](../guides/secrets.md#owner-and-mode) of the file, from `"0000"` to `"0777"`. The '
            "default is `0444` for a container and `0400` for a process task. Setting `uid` or a non-root "
            "`runAsUser` changes the default to `0400`. If you set `gid`, the default is always `0440`.",
            label="octal mode",
            default_label="`0444`, `0400` or `0440`",
        ),
        Field(
            "uid",
            "uid",
            Custom(file_permissions.read_uid, NAME_OR_NUMBER, file_permissions.format_id),
            "The owner of the file. A user name is looked up in the container image or, for a process task, on the "
            "node.",
            privilege=privilege_rules.find_file_owner,
            label="name or number",
            default_label="the task's user",
        ),
        Field(
            "gid",
            "gid",
            Custom(file_permissions.read_gid, NAME_OR_NUMBER, file_permissions.format_id),
            "The group of the file.",
            privilege=privilege_rules.find_file_group,
            label="name or number",
            default_label="`runAsGroup`",
        ),
    )


_FILE = Record(
    ConfigFile,
    (
        Field(
            "path",
            "path",
            Custom(files.read_file_path, PATH),
            "For a container, this is the absolute path of the file. For a process, it is the name of the file in "
            "the directory `$CLOUDLESS_FILES`.",
            required=True,
            label="path",
        ),
        Field(
            "content",
            "content",
            Text(files.CONTENT_LENGTH_MAX),
            "The content of the file. `$(CLOUDLESS_PORT_<NAME>)` and `$(CLOUDLESS_SECRETS)` are expanded.",
            written=lambda file: not file.config,
            default_label="empty",
        ),
        Field(
            "config",
            "config",
            Custom(files.read_config, TEXT),
            "The name of a [stored configuration file](../guides/secrets.md#configuration-files) that you created "
            "with `cloudless config set`. Use it instead of `content`.",
            label="name of a stored file",
        ),
        *_declare_permissions(),
    ),
    key_order="path config content",
)
FILES = Field(
    "files",
    "files",
    RecordList(_FILE, 64, "a mapping with path, and content or config", complete=files.check_file),
    "The configuration files to provide to the task.",
)

_SECRET = Record(
    SecretUse,
    (
        Field(
            "name",
            "name",
            Custom(secrets.read_secret_name, TEXT),
            "The name of an existing secret. Create the secret with `cloudless secret set`.",
            required=True,
            is_shorthand=True,
            label="name of a secret",
        ),
        Field(
            "file",
            "file",
            Custom(secrets.read_secret_name, TEXT),
            "The name of the file in `$CLOUDLESS_SECRETS`.",
            written=lambda use: not (use.env or use.driver_option or use.path) and use.file != use.name,
            label="file name",
            default_label="the secret's name",
        ),
        Field(
            "path",
            "path",
            Custom(secrets.read_secret_path, PATH),
            "The absolute path of the file in a container. Use it instead of `file`.",
            docker_only=True,
            label="absolute path",
        ),
        *_declare_permissions(),
        Field(
            "env",
            "env",
            Custom(secrets.read_variable_name, TEXT),
            "Passes the secret in this environment variable instead of a file. Docker stores environment variables "
            "in plaintext on disk.",
            label="name of a variable",
        ),
        Field(
            "driverOption",
            "driver_option",
            Custom(secrets.read_driver_option, TEXT),
            "Passes the secret to a Docker volume driver instead of the task. For example, `data.o` adds the "
            "secret's value to the driver option `o` of the volume named `data`.",
            label="VOLUME.OPTION",
        ),
    ),
    key_order="name env file driverOption path",
)
SECRETS = Field(
    "secrets",
    "secrets",
    RecordList(_SECRET, 64, "a secret name or a mapping with a `name` field", complete=secrets.complete_secret),
    "The [secrets](../guides/secrets.md) to provide to the task. The secrets must be in the workload's "
    "namespace. By default, each secret is a file in the directory `$CLOUDLESS_SECRETS`. As a shorthand, you can "
    "list only the names, as in `secrets: [db-password]`.",
)
