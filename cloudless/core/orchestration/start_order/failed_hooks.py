"""Block the new versions of workloads that depend on a workload whose pre-deploy hook has failed.

After the rollback, the old version of that workload is ready, so the start conditions are met. However, a new version
of a dependent workload may need the migration that has failed. Versions that have already run are not blocked.
"""

from __future__ import annotations

from cloudless.core.model import WorkloadRecord
from cloudless.core.orchestration.revisions import find_revision, find_rollout
from cloudless.core.orchestration.runs.status import find_pre_deploy_error, may_have_new_image, read_history
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.task_template import same_task_template


def find_blocking_hook(view: View, record: WorkloadRecord, dependency: str) -> str:
    """Return the name of the workload whose failed hook blocks `record`, or "".

    The search includes the dependencies of `dependency`, which may have been rolled back because of the same hook.
    """
    names = [dependency]
    for name in names:
        if (workload := view.workloads.get((record.namespace, name))) is None:
            continue
        if workload.record.failed_pre_deploy_run or find_pre_deploy_error(view, workload.record):
            return name if _is_new_version(view, record) else ""
        names.extend(entry.workload for entry in workload.record.spec.after if entry.workload not in names)
    return ""


def _is_new_version(view: View, record: WorkloadRecord) -> bool:
    if record.spec.schedule:
        runs = read_history(view, record).runs
        return not record.rollback_of and not any(r.task_id and r.rollout == record.rollout_generation for r in runs)
    stored = find_rollout(view, record)
    if stored is None or stored.record.rollout != record.rollout_generation:
        return True
    if stored.record.stable_generation == record.task_generation:
        return False
    stable = find_revision(view, record, stored.record.stable_generation)
    return stable is None or not same_task_template(stable.spec, record.spec) or may_have_new_image(record)
