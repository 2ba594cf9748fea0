"""Stored records may lack the fields that the code writes today."""

import pytest

from cloudless.core import keys
from cloudless.core.backups.recovery.state_backups import get_saved_at_ms
from cloudless.core.backups.recovery.state_rewrite import StateRewrite, rewrite_record
from cloudless.core.model import ClusterRecord, StateBackupStatus


@pytest.mark.parametrize(("error", "saved_at_ms"), [("", 7), ("the target is unreachable", 0)])
def test_the_last_attempt_is_the_time_of_the_state_only_if_it_succeeded(error, saved_at_ms):
    status = StateBackupStatus(target="offsite", url="/backups", attempted_at_ms=7, error=error)
    assert get_saved_at_ms(status) == saved_at_ms


@pytest.mark.parametrize(("resumed_at_ms", "periods"), [(0, []), (9, [(5, 9)])])
def test_a_recovery_records_the_period_that_an_earlier_one_skipped_only_if_its_end_is_known(resumed_at_ms, periods):
    record = ClusterRecord(id="c", feature_level="0.14", restored_state_at_ms=5, resumed_at_ms=resumed_at_ms)
    rewrite = StateRewrite(target="offsite", saved_at_ms=20, node_ids=("n0",), free_ports=False)
    recovered = rewrite_record(rewrite, keys.parse(keys.CLUSTER), record)
    assert [(period.after_ms, period.before_ms) for period in recovered.skipped_periods] == periods
