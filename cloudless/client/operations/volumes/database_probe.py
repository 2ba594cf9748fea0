"""Test whether a database accepts connections. Without a health check, its task is ready while it still recovers."""

from __future__ import annotations

import threading
from collections.abc import Iterable

from cloudless.client.operations.tasks.exec import execute_command
from cloudless.client.transport.cancellation import Canceled, CancelScope, on_cancel, raise_if_canceled
from cloudless.client.transport.sync_client import Client
from cloudless.errors import CloudlessError

PROBE_TIMEOUT_S = 10.0
_STARTING_EXIT_CODE = 75
PROBE_SCRIPT = f"""
[ "$#" != 0 ] || set -- "${{PGDATA:-/var/lib/mysql}}" /data/db
for programs in /usr/lib/postgresql/*/bin; do PATH=$PATH:$programs; done
PATH=$PATH:/usr/sbin
has() {{ command -v "$1" >/dev/null; }}
find_first() {{ name=$1; shift; find "$@" -maxdepth 4 -name "$name" 2>/dev/null | head -n 1; }}
probe() {{ "$@" >/dev/null 2>&1 </dev/null || exit {_STARTING_EXIT_CODE}; exit 0; }}
if has postgres && has pg_isready && [ -n "$(find_first PG_VERSION "$@")" ]; then
  file=$(find_first postmaster.pid "$@")
  [ -n "$file" ] || probe false
  host=$(sed -n 5p "$file")
  probe pg_isready -h "${{host:-127.0.0.1}}" -p "$(sed -n 4p "$file")" -U "${{POSTGRES_USER:-postgres}}" -d postgres
elif {{ has mariadbd || has mysqld; }} && [ -n "$(find_first ibdata1 "$@")" ]; then
  if has mariadbd && has mariadb-admin; then probe mariadb-admin ping --connect-timeout=3; fi
  if has mysqld && has mysqladmin; then probe mysqladmin ping --connect-timeout=3; fi
elif has mongod && has mongosh && [ -n "$(find_first WiredTiger "$@")" ]; then
  probe mongosh --quiet --eval 1
fi
"""


def is_database_starting(client: Client, task_id: str, mount_paths: Iterable[str]) -> bool:
    """Return false if the task has no known database in these paths, or if the command cannot run in it."""
    scope = CancelScope()
    timer = threading.Timer(PROBE_TIMEOUT_S, scope.cancel)
    timer.start()
    try:
        with on_cancel(scope.cancel), scope.activate():
            result = execute_command(client, task_id, ("/bin/sh", "-c", PROBE_SCRIPT, "sh", *mount_paths))
    except Canceled:
        raise_if_canceled()
        return True
    except CloudlessError:
        return False
    finally:
        timer.cancel()
    return result.exit_code == _STARTING_EXIT_CODE
