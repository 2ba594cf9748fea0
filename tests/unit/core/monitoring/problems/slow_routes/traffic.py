"""Response times for tests. A minute maps each response time in milliseconds to its number of responses."""

from collections import Counter

from cloudless.core.monitoring.problems.slow_routes.responses import Responses
from cloudless.core.monitoring.usage_history.response_times import BUCKET_METRICS, find_bucket
from cloudless.core.monitoring.usage_history.series import MINUTE_MS

FAST = {40: 110, 200: 10}
SLOW = {40: 20, 2000: 100}
IDLE = {}
UNREACHABLE = {"partial": 0}


def count_buckets(minute):
    buckets = [0.0] * len(BUCKET_METRICS)
    for time_ms, count in minute.items():
        if time_ms != "partial":
            buckets[find_bucket(time_ms)] += count
    return tuple(buckets)


def build_minutes(minutes, start_ms=0):
    return [
        Responses(start_ms + index * MINUTE_MS, count_buckets(minute), "partial" not in minute)
        for index, minute in enumerate(minutes)
    ]


def draw_minute(random, rate, median_ms, slow_share=0.0):
    """Draw log-normal response times at a fluctuating rate. `slow_share` of the requests take three seconds."""
    count = round(rate * random.uniform(0.6, 1.4))
    times_ms = (
        3000 if random.random() < slow_share else median_ms * random.lognormvariate(0, 0.7) for _ in range(count)
    )
    return Counter(map(round, times_ms))
