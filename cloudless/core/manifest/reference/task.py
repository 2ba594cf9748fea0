"""The fields that say what a task runs, and with which files and volumes."""

from __future__ import annotations

from cloudless.core.manifest.reference.entry import Entry


def _describe_permissions(section: str) -> tuple[Entry, ...]:
    return (
        Entry(
            f"{section}[].mode",
            "octal mode",
            'The [permissions](../guides/secrets.md#owner-and-mode) of the file, from `"0000"` to `"0777"`.',
            "`0440` with `gid`; `0400` with `uid` or `runAsUser`, and for a process; otherwise `0444`",
        ),
        Entry(
            f"{section}[].uid",
            "name or number",
            "The owner of the file. A name is looked up in the image, or on the node for a process.",
            "the task's user",
        ),
        Entry(f"{section}[].gid", "name or number", "The group of the file.", "`runAsGroup`"),
    )


WHAT_RUNS = (
    Entry("executor", "`process` or `docker`", "What runs the task. With an `image` the default is `docker`."),
    Entry("image", "text", "The container image. Required by the executor docker."),
    Entry(
        "imagePullPolicy",
        "`ALWAYS`, `IF_NOT_PRESENT` or `NEVER`",
        "Fetch the image before each start, only if the node has none, or never.",
    ),
    Entry(
        "command",
        "list of texts",
        'The program and its arguments. Required by the executor process. `[""]` takes an image\'s entrypoint away.',
    ),
    Entry("args", "list of texts", "Further arguments after `command`."),
    Entry(
        "env",
        "mapping",
        "Environment variables. Values stay as typed, without quotes too: `022`, `1.10`, `no`. "
        "A container's names may have `.` and `-`.",
    ),
    Entry(
        "workingDir",
        "absolute path",
        "Directory to start in; default: that of the image, or the process's own home.",
    ),
    Entry(
        "logSize",
        "amount",
        "How much output is kept of each run, and of a process of each of stdout and stderr; 0: 20 MiB.",
    ),
    Entry("volumes", "list, at most 64", "Directories mounted into the task."),
    Entry("volumes[].name", "name, at most 32 characters", "Unique among the volumes.", "required"),
    Entry("volumes[].mountPath", "absolute path", "Where the task finds it.", "required"),
    Entry(
        "volumes[].hostPath",
        "absolute path",
        "A directory on the node. Without it the task gets an empty one, deleted with the task.",
        "none",
    ),
    Entry(
        "volumes[].persistent",
        "true or false",
        "It outlives the task and the workload: the next task in the same slot has it again, on the same node. "
        "Only without `hostPath`, `size` and `mode: PER_NODE`. See [volumes](../guides/volumes.md).",
        "false",
    ),
    Entry(
        "volumes[].shared",
        "true or false",
        "One persistent volume for all tasks, which then run on one node. Otherwise each slot has its own, and "
        "one task at a time. With `networkDrive` tasks on several nodes may write to it. With `claim` it allows a "
        "second database server on the claim, and turns off the warning about several writers.",
        "false",
    ),
    Entry(
        "volumes[].claim",
        "name",
        "With `persistent`: the namespace's volume of this name. Any workloads and replicas may mount it, and then "
        "run on its node; it needs no `shared`.",
        "none",
    ),
    Entry(
        "volumes[].folder",
        "name of a pushed folder",
        "The task reads its files, on any node. With `persistent` and `claim` the volume is filled from it, and "
        "later gets what changed in the folder and not in the volume.",
        "none",
    ),
    Entry(
        "volumes[].subPath",
        "relative path",
        "Mount only this file or directory of a persistent volume or a folder.",
        "all of it",
    ),
    Entry("volumes[].noCopy", "true or false", "A new volume does not begin with the image's files.", "false"),
    Entry(
        "volumes[].propagation",
        "`rprivate`, `rslave` or `rshared`, also without `r`",
        "Whether later mounts below `hostPath` reach the container (`rslave`), and its own the node too (`rshared`).",
        "rprivate",
    ),
    Entry(
        "volumes[].networkDrive",
        "absolute path",
        "Where nodes mount the network drive that has `hostPath`. The task runs on any of them, one at a time "
        "unless `shared`. See [volumes](../guides/volumes.md#network-drives).",
        "none",
    ),
    Entry(
        "volumes[].driver",
        "text",
        "Docker's volume driver that mounts the volume: `local`, or a plugin's name.",
        "none",
    ),
    Entry(
        "volumes[].driverOptions",
        "mapping",
        "Options of the driver; of `local`: `type`, `device` and `o`. Passwords belong in a secret.",
        "none",
    ),
    Entry(
        "volumes[].volumeName",
        "text",
        "Name of the volume in Docker. Without `driver`, Docker has to have it already.",
        "made from the workload's",
    ),
    Entry(
        "volumes[].readOnly",
        "true or false",
        "The task cannot write to it. Not for its own directories; always so for a `folder` alone.",
        "false",
    ),
    Entry(
        "volumes[].size",
        "amount",
        "Size limit; 0: none. Only without `hostPath`.",
        "0",
    ),
    Entry("files", "list, at most 64", "Configuration files."),
    Entry(
        "files[].path",
        "path",
        "In a container, the absolute path of the file. For a process, its name in the directory `$CLOUDLESS_FILES`.",
        "required",
    ),
    Entry(
        "files[].content",
        "text",
        "`$(CLOUDLESS_PORT_<NAME>)` and `$(CLOUDLESS_SECRETS)` in it are replaced.",
        "empty",
    ),
    Entry(
        "files[].config",
        "name of a stored file",
        "Instead of `content`: the file that `cloudless config set` has "
        "[stored](../guides/secrets.md#configuration-files).",
        "none",
    ),
    *_describe_permissions("files"),
    Entry(
        "secrets",
        "list, at most 64",
        "[Secrets](../guides/secrets.md) of the workload's namespace. The task finds them as files in the "
        "directory `$CLOUDLESS_SECRETS`. Short form: the name alone.",
    ),
    Entry("secrets[].name", "name of a secret", "It must exist: `cloudless secret set`.", "required"),
    Entry("secrets[].file", "file name", "Name of the file.", "the name"),
    Entry("secrets[].path", "absolute path", "Instead of `file`: where a container finds it.", "none"),
    *_describe_permissions("secrets"),
    Entry(
        "secrets[].env",
        "name of a variable",
        "Pass the secret as this variable instead. Docker stores those in clear on its disk.",
        "none",
    ),
    Entry(
        "secrets[].driverOption",
        "VOLUME.OPTION",
        "Add the secret to an option of this volume's driver instead, such as `data.o`.",
        "none",
    ),
)
