"""Find the changes to a project that a database does not match after its data has returned to an earlier time.

The project's services are compared with the release that was deployed at that time. No text contains a password.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from cloudless.core.artifacts.image_layout import GLIBC, MUSL
from cloudless.core.backups.volumes.catalog import list_repositories
from cloudless.core.compose.releases.services import (
    Services,
    get_service_name,
    list_awaited_jobs,
    list_services,
    map_released,
)
from cloudless.core.compose.safeguards.data_locations import ServiceLayout, Storage, StorageKind
from cloudless.core.compose.safeguards.engine_versions import MARIADB, MONGODB, MYSQL, check_transition, identify_engine
from cloudless.core.compose.safeguards.passwords import list_replaced_passwords
from cloudless.core.compose.safeguards.service_history import has_same_image
from cloudless.core.model import SecretRecord, SecretUse, WorkloadRecord, WorkloadSpec
from cloudless.core.orchestration.runs.status import read_history
from cloudless.core.state.cluster_view import View, find_record
from cloudless.core.state.releases import find_project
from cloudless.core.volumes.database_detection import POSTGRESQL, SQLITE
from cloudless.core.volumes.database_versions import find_converted_volume

_GENERIC_WORDS = ("db", "database", "datasource")
_MYSQL_WORDS = ("mariadb", "mysql", "mysql2", *_GENERIC_WORDS)
_PASSWORD_WORDS = {
    POSTGRESQL: ("pg", "postgis", "postgres", "postgresql", *_GENERIC_WORDS),
    MYSQL: _MYSQL_WORDS,
    MARIADB: _MYSQL_WORDS,
    MONGODB: ("mongo", "mongodb", *_GENERIC_WORDS),
    SQLITE: (),
}
"""The databases that have a schema, and the words in the variables with the passwords that they store."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EarlierData:
    """The data of `volume` at `at_ms`, when the `released` services were deployed.

    `number` is the last release whose migrations had finished, and `migrated` has its services.
    """

    volume: str
    kind: str
    at_ms: int
    number: int
    released: Services
    migrated: Services
    deployed: Services
    can_roll_back: bool
    """False if that release is from before a data upgrade, so that its rollback would replace the restored data."""

    def list_pairs(self, *, only_users: bool = False) -> Iterator[tuple[WorkloadRecord, WorkloadRecord]]:
        """Yield the released and the deployed version of each service, or of those that write to the volume."""
        storage = Storage(StorageKind.VOLUME, self.volume)
        for name, record in self.deployed.items():
            is_user = storage in ServiceLayout(name, record.spec).list_storages()
            if name in self.released and (is_user or not only_users):
                yield self.released[name], record

    def describe(self, problem: str, remedy: str) -> str:
        rollback = f", or run `cloudless rollback --to {self.number}`" if self.can_roll_back else ""
        return f"the data of volume {self.volume} {problem}; {remedy}{rollback}"


def find_earlier_data(view: View, namespace: str, volume: str, at_ms: int) -> EarlierData | None:
    """Return None unless the volume has a database of a project. Older data is compared with the oldest release."""
    profiles = (repository.profile for repository in list_repositories(view, namespace, volume))
    kind = next((profile.database for profile in profiles if profile and profile.database in _PASSWORD_WORDS), "")
    if not kind or (project := find_project(view, namespace)) is None:
        return None
    earlier = (release for release in reversed(project.releases) if release.created_at_ms <= at_ms)
    number = next(earlier, project.releases[0]).number
    released, deployed = map_released(view, namespace, number), list_services(view, namespace)
    migrated = released
    if number == project.releases[-1].number and _find_last_migration_ms(view, deployed) > at_ms:
        number = project.releases[-2:][0].number
        migrated = map_released(view, namespace, number)
    data = EarlierData(
        volume=volume,
        kind=kind,
        at_ms=at_ms,
        number=number,
        released=released,
        migrated=migrated,
        deployed=deployed,
        can_roll_back=not any(find_converted_volume(view, record, record.spec) for record in migrated.values()),
    )
    return data if any(data.list_pairs(only_users=True)) else None


def describe_passwords(view: View, data: EarlierData) -> Iterator[str]:
    changed = [
        f"{name} of service {get_service_name(new)}"
        for old, new in data.list_pairs()
        for name in list_replaced_passwords(old.spec.env, new.spec.env, _PASSWORD_WORDS[data.kind])
    ]
    for old, new in data.list_pairs(only_users=True) if _PASSWORD_WORDS[data.kind] else ():
        replaced = (use for use in new.spec.secrets if _is_replaced(view, new.namespace, use, old.spec, data.at_ms))
        changed += (f"secret {use.name}" for use in replaced)
    if changed:
        problem = f"has the passwords from before the change of {', '.join(dict.fromkeys(changed))}"
        yield data.describe(problem, "set the current passwords in the database again, for example with ALTER USER")


def describe_jobs(data: EarlierData) -> Iterator[str]:
    """A job that other services await does not run again after a restore."""
    for name in sorted(list_awaited_jobs(data.deployed.values()) & data.deployed.keys()):
        old, new = data.migrated.get(name), data.deployed[name]
        if old is None or not _runs_same_code(old.spec, new.spec):
            service = get_service_name(new)
            problem = f"may lack the migrations of the current version of job {service}"
            yield data.describe(problem, f"run `cloudless compose run --rm {service}`")


def describe_pre_deploy_steps(data: EarlierData) -> Iterator[str]:
    for name, new in data.deployed.items():
        old = data.migrated.get(name)
        is_same = old is not None and _runs_same_code(old.spec, new.spec) and old.spec.pre_deploy == new.spec.pre_deploy
        if new.spec.pre_deploy and not is_same:
            service = get_service_name(new)
            problem = f"may lack the migrations of the current pre-deploy steps of service {service}"
            yield data.describe(problem, f"repeat their commands with `cloudless compose run --rm {service} COMMAND`")


def describe_image(data: EarlierData, old: ServiceLayout, new: ServiceLayout) -> Iterator[str]:
    """Compare the image that wrote the files with the deployed image."""
    engines = identify_engine(old.spec.image, old.image), identify_engine(new.spec.image, new.image)
    if engines[0] and engines[1] and (transition := check_transition(engines[0], engines[1], "")):
        if not transition.opens_data:
            problem = f"is from {engines[0]}, and {engines[1]} {transition.effect} it"
            yield data.describe(problem, f"deploy an image of {engines[0]}")
    elif data.kind == POSTGRESQL and old.image and new.image and old.pg_major and new.pg_major:
        if old.pg_major != new.pg_major and not new.image.upgrades_data:
            problem = f"is from PostgreSQL {old.pg_major}, and PostgreSQL {new.pg_major} cannot read it"
            yield data.describe(problem, f"deploy an image of PostgreSQL {old.pg_major}")
        elif {old.image.c_library, new.image.c_library} == {GLIBC, MUSL}:
            problem = f"has text indexes for {old.image.c_library}, but the current image uses {new.image.c_library}"
            yield data.describe(problem, "run `REINDEX DATABASE` in each database")


def _find_last_migration_ms(view: View, services: Services) -> int:
    jobs, times_ms = list_awaited_jobs(services.values()), []
    for name, record in services.items():
        tasks = (view.tasks[task_id] for task_id in view.tasks_of(record.namespace, name)) if name in jobs else ()
        times_ms += [task.observed.finished_at_ms for task in tasks if task.observed is not None]
        times_ms += [run.finished_at_ms for run in read_history(view, record).runs if run.step]
    return max(times_ms, default=0)


def _is_replaced(view: View, namespace: str, use: SecretUse, released: WorkloadSpec, at_ms: int) -> bool:
    """A secret can also get a new version between two releases."""
    if not any(other.name == use.name and other.version != use.version for other in released.secrets):
        return False
    secret = find_record(view, SecretRecord, namespace, use.name)
    versions = secret.versions if secret is not None else ()
    return not any(version.number == use.version and version.created_at_ms <= at_ms for version in versions)


def _runs_same_code(old: WorkloadSpec, new: WorkloadSpec) -> bool:
    folders = [[mount.folder_digest for mount in spec.volumes if mount.folder] for spec in (old, new)]
    return has_same_image(old, new) and (old.command, old.args) == (new.command, new.args) and folders[0] == folders[1]
