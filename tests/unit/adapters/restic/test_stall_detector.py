"""A slow restic keeps running, and a stuck restic is detected."""

from cloudless.adapters.restic.stall_detector import StallDetector

RETRY = "Save(<data/12ab>) returned error, retrying after 1.2s: "


def test_status_lines_in_which_only_the_time_changes_are_not_progress():
    detector, total_bytes = StallDetector(60, 0), 0
    for now_s in range(62):
        line = f'{{"seconds_elapsed":{now_s},"bytes_done":5,"current_files":["{"x" * 4000}"]}}'
        total_bytes += len(line) + 100
        detector.record_output(line, now_s)
        detector.record_io(total_bytes, now_s)
        assert detector.is_stalled(now_s) == (now_s > 60)


def test_slow_transfers_and_slow_deletions_are_progress():
    transfer, deletion = StallDetector(60, 0), StallDetector(60, 0)
    for now_s in range(600):
        transfer.record_io(now_s * 2000, now_s)
        deletion.record_output(f"[0:{now_s}] {now_s // 30} / 100 files deleted", now_s)
        assert not transfer.is_stalled(now_s)
        assert not deletion.is_stalled(now_s)


def test_a_request_that_keeps_failing_is_a_stall_even_if_its_retries_transfer_data():
    detector = StallDetector(60, 0)
    for now_s in (1, 30, 62):
        detector.record_error(RETRY + "connection reset", now_s)
        detector.record_io(now_s << 20, now_s)
        assert detector.is_stalled(now_s) == (now_s == 62)
    detector.record_error("Save(<data/12ab>) operation successful after 3 retries", 63)
    assert not detector.is_stalled(63)


def test_a_full_target_is_not_retried():
    detector = StallDetector(60, 0)
    detector.record_error(RETRY + "client.PutObject: Bucket quota exceeded", 1)
    assert detector.is_stalled(1)


def test_computation_is_progress_but_idling_is_not():
    stalls = StallDetector(120, 0)
    stalls.record_cpu(10, 100)
    stalls.record_cpu(10.5, 200)
    assert not stalls.is_stalled(200)
    assert stalls.is_stalled(221)


def test_time_without_a_cpu_does_not_count_toward_the_timeout():
    starved, idle = StallDetector(30, 0), StallDetector(30, 0)
    for now_s in range(400):
        starved.record_cpu_wait(now_s * 0.875, now_s)
        idle.record_cpu_wait(now_s * 0.25, now_s)
        assert starved.is_stalled(now_s) == (now_s > 240)
        assert idle.is_stalled(now_s) == (now_s > 40)


def test_threads_that_wait_for_a_cpu_at_the_same_time_do_not_extend_a_later_timeout():
    stalls = StallDetector(30, 0)
    stalls.record_cpu_wait(500, 100)
    stalls.record_cpu_wait(20, 101)
    assert not stalls.is_stalled(130)
    assert stalls.is_stalled(131)


def test_a_stuck_restic_is_detected_even_if_its_threads_always_wait_for_a_cpu():
    stalls = StallDetector(30, 0)
    for now_s in range(400):
        stalls.record_cpu_wait(now_s * 3, now_s)
        assert stalls.is_stalled(now_s) == (now_s > 300)
