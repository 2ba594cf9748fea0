"""The output that the manual shows is what the commands print, apart from numbers and IDs.

The project is a reduced `shop`, with BusyBox in place of the application and PostgreSQL.
"""

from dataclasses import replace

import pytest

from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import Isolation, with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER
from tests.integration.manual_samples import REQUESTS_GUIDE, check_samples
from tests.manual.pages import MANUAL_PAGES

pytestmark = [
    pytest.mark.integration,
    pytest.mark.docker,
    with_cluster(replace(COMPOSE_CLUSTER, agents=("h1",), isolation=Isolation.NEW_CLUSTER)),
]


COMPOSE_FILE = """\
name: shop
services:
  web:
    build: .
    restart: unless-stopped
    expose: [8000]
    volumes: ["uploads:/app/uploads"]
  db:
    image: postgres:17
    restart: unless-stopped
    environment:
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD}
    volumes: ["db-data:/var/lib/postgresql/data"]
volumes:
  db-data:
  uploads:
"""
DOCKERFILE = f"FROM {IMAGE}\nSTOPSIGNAL SIGKILL\nCMD httpd -f -p 8000\n"


def test_shop_commands_print_what_the_manual_shows(shell, tmp_path, request):
    outputs = {}

    def run(command, *options):
        result = shell.cloudless(*command.split(), *options)
        outputs[command] = result.stderr + result.stdout
        print(f"$ cloudless {command}\n{outputs[command]}")
        assert result.returncode == 0

    shell.write("compose.yaml", COMPOSE_FILE)
    shell.write(".env", "POSTGRES_PASSWORD=example\n")
    shell.write("Dockerfile", DOCKERFILE)
    shell.docker("build", "--tag", "postgres:17", str(shell.folder))
    request.addfinalizer(lambda: shell.docker("rmi", "--force", "postgres:17"))
    run("up")
    shell.write("Dockerfile", DOCKERFILE + "ENV VERSION=2\n")
    for command in ("plan", "up", "ps", "compose history", "rollback"):
        run(command)
    (tmp_path / "backups").mkdir()
    run("protect", "-y", "--backup-to", tmp_path / "backups", "--save-key", tmp_path / "recovery.key")
    for command in ("volume list", "backup list"):
        run(command)

    check_samples([page for page in MANUAL_PAGES if page != REQUESTS_GUIDE], outputs)
