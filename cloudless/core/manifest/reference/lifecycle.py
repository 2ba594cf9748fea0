"""The fields that say how tasks are probed, ended and replaced."""

from __future__ import annotations

from cloudless.core.manifest.reference.entry import DURATION, Entry

HEALTH = (
    Entry("livenessProbe", "probe", "If it fails, the task is ended and the restart policy applies."),
    Entry("readinessProbe", "probe", "If it fails, the task runs on but counts as unavailable."),
    Entry(
        "restartPolicy.policy",
        "`ALWAYS`, `ON_FAILURE` or `NEVER`",
        "When to restart a task that ended by itself. Short form: `restartPolicy: NEVER`, or `no`.",
    ),
    Entry(
        "restartPolicy.maxRetries",
        "0 to 1000",
        "Restarts in a row, until the task runs for a minute; 0: no limit.",
    ),
    Entry(
        "restartPolicy.backoff",
        DURATION,
        "Wait before the first restart; doubles with each further one, up to 60 s.",
    ),
    Entry("stopGrace", DURATION, "Time between the stop signal and SIGKILL."),
    Entry(
        "stopSignal",
        "name or number of a signal, like `SIGINT`",
        "What the task is asked to end with; default: that of the image, or SIGTERM.",
    ),
    Entry(
        "killMode",
        "`MIXED` or `CONTROL_GROUP`",
        "Who gets the stop signal: the main process, then what it leaves; or all processes at once. A "
        "container's first process gets it alone.",
    ),
    Entry(
        "init",
        "true or false",
        "A container's first process is the engine's init, which reaps zombies; not if its image has one.",
    ),
    Entry("lostAfter", DURATION, "When a node is unreachable, replace its tasks after this time; 0: at once."),
    Entry(
        "reconcile",
        "`KEEP_ORIGINAL`, `KEEP_REPLACEMENT` or `BEST`",
        "Which task stays if the node returns after its task was replaced: see [rollouts]"
        "(../guides/rollouts.md#when-a-lost-node-returns).",
    ),
    Entry(
        "stopAfter",
        DURATION,
        "If the agent reaches no coordinator, it stops the task after this time; 0: never.",
    ),
)

PROBES = (
    Entry(
        "readinessProbe.http",
        "mapping",
        "Send a GET; status 200 to 399 is success. Use one of `http`, `tcp`, `exec`, `image`.",
        "none",
    ),
    Entry("readinessProbe.http.port", "name of a declared port", "Port to ask.", "required"),
    Entry("readinessProbe.http.path", "path", "Path to request.", "/"),
    Entry("readinessProbe.tcp", "mapping", "Connect; an open connection is success.", "none"),
    Entry("readinessProbe.tcp.port", "name of a declared port", "Port to connect to.", "required"),
    Entry("readinessProbe.exec", "mapping", "Run a program; exit code 0 is success.", "none"),
    Entry("readinessProbe.exec.command", "list of texts", "The program and its arguments.", "required"),
    Entry(
        "readinessProbe.image",
        "`{}`",
        "Run the image's `HEALTHCHECK`, which also has the defaults of `period`, `timeout` and `failureThreshold`.",
        "none",
    ),
    Entry("readinessProbe.initialDelay", DURATION, "Wait from the start of the task to the first probe.", "0"),
    Entry("readinessProbe.period", DURATION, "Time between probes; at least 0.1 s.", "10"),
    Entry("readinessProbe.timeout", DURATION, "A probe that takes longer has failed; at least 0.05 s.", "1"),
    Entry(
        "readinessProbe.successThreshold",
        "1 to 100",
        "Successes in a row until it passes; always 1 for `livenessProbe`.",
        "1",
    ),
    Entry("readinessProbe.failureThreshold", "1 to 100", "Failures in a row until it fails.", "3"),
)

ROLLOUT = (
    Entry(
        "rollout.strategy",
        "`ROLLING_UPDATE`, `RECREATE`, `BLUE_GREEN` or `CANARY`",
        "A few at a time; stop all old tasks first; start all new ones beside the old; or try a few new ones.",
    ),
    Entry(
        "rollout.maxSurge",
        "number or percentage",
        "Extra tasks allowed beyond `replicas`; a percentage is rounded up.",
    ),
    Entry(
        "rollout.maxUnavailable",
        "number or percentage",
        "Tasks that may be unavailable; a percentage is rounded down.",
    ),
    Entry(
        "rollout.minAvailable",
        "number or percentage",
        "Tasks that must stay available, instead of `maxUnavailable`; a percentage is rounded up.",
    ),
    Entry("rollout.batchSize", "0 to 10000", "Tasks replaced at a time; 0: as many as the limits above allow."),
    Entry("rollout.pauseDuration", DURATION, "Pause between batches."),
    Entry("rollout.minReady", DURATION, "How long a new task must be ready before it counts as available."),
    Entry(
        "rollout.progressDeadline",
        DURATION,
        "A rollout without progress for this time has failed; 0: never.",
    ),
    Entry("rollout.autoRollback", "true or false", "Return to the previous version when a rollout fails."),
    Entry("rollout.canary", "0 to 10000", "Number of new tasks that `CANARY` tries first; required by it."),
    Entry(
        "rollout.autoPromote",
        "true or false",
        "`CANARY` and `BLUE_GREEN` continue by themselves once the new tasks are ready.",
    ),
)
