"""The text of `cloudless --help`: the everyday commands by task, in at most 45 lines of 80 columns."""

from __future__ import annotations

import click

_INTRODUCTION = """
Run Docker Compose projects on your own servers. To get started:
  cloudless cluster create root@HOST…
  cloudless up          (in the directory of a Compose file)
  cloudless protect --backup-to s3://BUCKET/PATH --notify ntfys://HOST/TOPIC
"""
SECTIONS = {
    "Deploy": {
        "up": "Build and deploy the project, and wait until it runs",
        "plan": "Show what `up` would change",
        "ps, logs, exec": "List the services, print their logs, or run a command",
        "rollback": "Restore the previous release",
        "down": "Remove the services but keep their data",
        "compose": "Run other Compose commands, such as restart, run and cp",
        "secret": "Manage secrets",
    },
    "Monitor": {
        "status": "Show the problems, the projects and the servers",
        "doctor": "Diagnose problems and suggest fixes",
        "console": "Open the web console",
        "notify": "Send problems to email, chat or a webhook",
    },
    "Protect data": {
        "protect": "Set up backups, standbys and notifications for a project",
        "backup": "List, run and restore backups",
        "volume": "List, move, import and export volumes",
    },
    "Manage servers": {
        "cluster create": "Set up a cluster over SSH, or restore one from a backup",
        "node": "List, add, reboot and retire servers",
        "upgrade": "Install this version of cloudless on all servers",
    },
    "Manage access": {
        "user": "Invite, list and remove users, and grant roles",
        "credential": "Manage credentials for CI pipelines",
        "login, context": "Sign in to a cluster, or switch between clusters",
    },
}
_FOOTER = """
Add --help to a command to see its options.
Run `cloudless --help-all` for all commands, global options and exit codes.
"""


def write_overview(formatter: click.HelpFormatter) -> None:
    width = max(len(names) for rows in SECTIONS.values() for names in rows)
    formatter.write(_INTRODUCTION)
    for title, rows in SECTIONS.items():
        with formatter.section(title):
            formatter.write_dl([(names.ljust(width), summary) for names, summary in rows.items()])
    formatter.write(_FOOTER)
