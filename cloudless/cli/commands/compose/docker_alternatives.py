"""The alternatives to the commands and options of Docker Compose that cloudless does not support.

This module is imported only to build an error message. Each text is worded to follow "is not supported;".
"""

from __future__ import annotations

from collections.abc import Mapping

_USE_DOCKER = "it does not involve the cluster, so run it with `docker compose`"
_DEPLOY_CHANGES = "run `cloudless compose up -d --build` to deploy your changes"
_ONE_OFF_JOB = "to run a job and get its exit code, use `cloudless compose run SERVICE`"
_OVERRIDE_FILE = "set `{}` for the service in a second Compose file, and add that file with -f"
_SELECT_LOGS = "run `cloudless compose up -d`, and then `cloudless compose logs -f SERVICE…`"
_STOP_FIRST = "set `stop_grace_period` in the Compose file, or run `cloudless compose stop -t SECONDS` first"
_BUILD_WITH_DOCKER = "build the image with `docker compose build`, and upload it with `cloudless image push IMAGE`"
_PREPARE = (
    "`cloudless compose up` creates and starts the services in one step. To prepare a deployment, use `cloudless "
    "compose build`, `pull` and `plan`"
)

COMMANDS: Mapping[str, str] = {
    "alpha": "for experimental commands that only process Compose files, use `docker compose alpha`",
    "attach": "use `cloudless compose logs -f SERVICE` to follow the output, or `cloudless compose exec` for a shell",
    "bridge": "use `cloudless compose convert` for cloudless manifests, or `docker compose bridge` for other formats",
    "commit": "download the changed files with `cloudless compose cp`, and add them to the image in its Dockerfile",
    "create": _PREPARE,
    "events": "use `cloudless events -n PROJECT --follow`",
    "export": "use `cloudless compose cp SERVICE:/ -`, which writes a tar archive that also contains the volumes",
    "pause": "use `cloudless compose stop`",
    "publish": _USE_DOCKER,
    "push": "use `cloudless compose build` to push images to the cluster, or `docker compose push` for a registry",
    "scale": "use `cloudless compose up -d --scale SERVICE=N`",
    "unpause": "use `cloudless compose start`",
    "volumes": "use `cloudless volume list -n PROJECT`",
    "wait": _ONE_OFF_JOB,
    "watch": _DEPLOY_CHANGES,
}

_CONFIG_WITH_DOCKER = (
    "--hash --lock-image-digests --models --no-consistency --no-env-resolution --no-interpolate --no-normalize "
    "--no-path-resolution --resolve-image-digests --variables"
)
_OPTIONS: Mapping[str, Mapping[str, str]] = {
    "compose": {
        "--compatibility": "omit it, because `deploy` settings always apply. For a name such as `shop_web_1`, add "
        "a network alias",
        "--insecure-registry": "download the Compose file, and select it with -f",
        "--workdir": "use --project-directory",
    },
    "build": {
        "--check --print": _USE_DOCKER,
        "--provenance --sbom": _BUILD_WITH_DOCKER,
        "--with-dependencies": "list the dependencies as arguments too, or list no service to build all services",
    },
    "config": {_CONFIG_WITH_DOCKER: _USE_DOCKER},
    "convert": {
        "--format": "use `-o json` for manifests, or `cloudless compose config --format` for the merged Compose file",
        "--images --profiles --quiet -q --services --volumes": "use the option with `cloudless compose config`",
        _CONFIG_WITH_DOCKER: "use the option with `docker compose config`",
    },
    "down": {
        "--rmi": "nodes remove unused pulled images automatically. For pushed images, use `cloudless image prune`"
    },
    "exec": {
        "--detach -d": "the command stops when you disconnect. Run `cloudless compose exec` with `&` instead",
        "--privileged": "use `--user root`, or set `cap_add` or `privileged` for the service",
    },
    "logs": {
        "--index": "find the container with `cloudless compose ps`, and use `cloudless task logs TASK`",
    },
    "ls": {"--filter": "select a project with `-n PROJECT`, or filter the output of `--format json`"},
    "ps": {
        "--filter --status": "`ps` omits stopped services unless you add --all. For other states, filter the output "
        "of `--format json`"
    },
    "pull": {
        "--include-deps": "list the dependencies as arguments too, or list no service to pull all images",
        "--policy": "omit it to pull all images. `cloudless compose up` pulls missing images automatically",
    },
    "restart": {"-t": "run `cloudless compose stop -t SECONDS`, and then `cloudless compose start`"},
    "run": {
        "--cap-add": _OVERRIDE_FILE.format("cap_add"),
        "--cap-drop": _OVERRIDE_FILE.format("cap_drop"),
        "--detach -d": 'add a service with `restart: "no"` and a profile, and run `cloudless compose up -d SERVICE`',
        "--env-from-file": "use -e, or " + _OVERRIDE_FILE.format("env_file"),
        "--label -l": _OVERRIDE_FILE.format("labels"),
        "--name": "omit it. The container gets a unique name, which `cloudless compose ps` shows",
        "--publish": "use --service-ports, or connect to the container with `cloudless workload port-forward`",
        "--pull": "run `cloudless compose pull SERVICE` first",
        "--remove-orphans": "use `cloudless compose up -d --remove-orphans`",
        "--use-aliases": "a one-off container cannot take the service's names, so override the service's `command` "
        "and run `cloudless compose up`",
    },
    "up": {
        "--abort-on-container-exit --abort-on-container-failure --exit-code-from": _ONE_OFF_JOB,
        "--always-recreate-deps": "use --force-recreate, which includes the dependencies",
        "--attach --attach-dependencies --no-attach": _SELECT_LOGS,
        "--no-recreate": "use `cloudless compose start`, which does not apply changes. To add one service, use "
        "`cloudless compose up -d --no-deps SERVICE`",
        "--no-start": _PREPARE,
        "-t": _STOP_FIRST,
        "--watch -w": _DEPLOY_CHANGES,
    },
}
_EVERY_COMMAND = {"--dry-run": "only `up`, `down` and `rollback` accept it, as in `cloudless compose up --dry-run`"}


def find_option_alternative(command: str, flag: str) -> str:
    """Return the alternative to an option of a subcommand or of `compose` itself, or "" if Docker Compose lacks it."""
    options = {**_EVERY_COMMAND, **_OPTIONS.get(command, {})}
    return next((alternative for flags, alternative in options.items() if flag in flags.split()), "")
