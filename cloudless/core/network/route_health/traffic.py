"""Find a sustained failure in the recent responses of one route.

Only pages count, because static assets usually keep working. A page is a hashed URL. Its failures count if it is the
home page or has worked before, which excludes the URLs that scanners guess.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

Responses = Mapping[tuple[str, int], int]
"""The number of responses by page and status. The page of a static asset is ""."""

ABANDONED = frozenset({0, 499})
"""The statuses that Caddy logs if the client disconnects before the response."""
SUCCESSES = range(100, 400)
_SERVER_ERRORS = frozenset(range(500, 600)) - {501, 505}
"""501 and 505 only reject the client's method or protocol."""
SUSTAINED_S = 30.0
FAILING_SHARE = 0.2
SUSPICIOUS_SHARE = 0.05
FAILURES_MIN = 5
SINGLE_PAGE_FAILURES_MIN = 10
BUSY_FAILURES_MIN = 30
REPEATS_MIN = 3
WINDOW_S = 45.0
WINDOW_REQUESTS_MIN = 10
"""On a quiet route, the window grows until it has this many requests or reaches `WINDOW_MAX_S`."""
WINDOW_MAX_S = 600.0
SAMPLES_MAX = 24
PAGES_MAX = 500
"""The distinct pages and statuses that are kept for a route between two updates. The first ones serve as a sample."""
WORKING_PAGES_MAX = 256
FAILING_PAGES_MAX = 32


def collect_responses(collected: Counter[tuple[str, int]], responses: Responses) -> None:
    """Add responses to `collected`, without exceeding `PAGES_MAX`."""
    for key, count in responses.items():
        if len(collected) < PAGES_MAX or key in collected:
            collected[key] += count


def is_failure(status: int) -> bool:
    return status in ABANDONED or status in _SERVER_ERRORS


@dataclass(frozen=True, slots=True)
class TrafficFailure:
    pages: frozenset[str]
    status: int
    since_s: float
    partial: bool


@dataclass(slots=True)
class _Sample:
    at_s: float
    successes: int = 0
    rejections: int = 0
    failures: Counter[tuple[str, int]] = field(default_factory=Counter)


class Traffic:
    """The recent page requests of a route. `home` contains the spellings of its home page."""

    def __init__(self, home: frozenset[str]) -> None:
        self._home = home
        self._failed_at_s = float("-inf")
        self._succeeded_at_s: dict[str, float] = {}
        self._samples: deque[_Sample] = deque(maxlen=SAMPLES_MAX)

    def record(self, responses: Responses, now_s: float) -> None:
        sample, failures = _Sample(now_s), []
        for (page, status), count in responses.items():
            if page and is_failure(status):
                self._failed_at_s = now_s
                failures.append((self._should_work(page), count, (page, status)))
            elif page and status not in SUCCESSES:
                sample.rejections += count
            elif page:
                sample.successes += count
                self.record_success(page, now_s)
        sample.failures.update({key: count for _, count, key in sorted(failures)[-FAILING_PAGES_MAX:]})
        if sample.successes or sample.rejections or failures:
            self._samples.append(sample)
        while self._samples and now_s - self._samples[0].at_s > WINDOW_MAX_S:
            self._samples.popleft()

    def record_success(self, page: str, now_s: float) -> None:
        self._succeeded_at_s.pop(page, None)
        self._succeeded_at_s[page] = now_s
        if len(self._succeeded_at_s) > WORKING_PAGES_MAX:
            del self._succeeded_at_s[next(oldest for oldest in self._succeeded_at_s if oldest not in self._home)]

    def forget_failures(self) -> None:
        self._samples.clear()

    def has_succeeded(self, pages: Collection[str], after_s: float = float("-inf")) -> bool:
        return any(self._succeeded_at_s.get(page, after_s) > after_s for page in pages)

    def has_any_success(self, after_s: float) -> bool:
        return self.has_succeeded(self._succeeded_at_s, after_s)

    def is_mostly_rejected(self, since_s: float) -> bool:
        return sum(sample.rejections - sample.successes for sample in self._samples if sample.at_s >= since_s) > 0

    def has_served_home_since_last_failure(self) -> bool:
        return self.has_succeeded(self._home, self._failed_at_s)

    def works_without_home_page(self) -> bool:
        """Return whether clients successfully use only other pages, as they do with many APIs."""
        if not self._succeeded_at_s or self.has_succeeded(self._home):
            return False
        window = self._select_window()
        failures = self._count_failures(window)
        home = sum(count for page, count in failures.items() if page in self._home)
        others = sum(count for page, count in failures.items() if page in self._succeeded_at_s)
        relevant = others + (home if home >= FAILURES_MIN else 0)
        return relevant <= SUSPICIOUS_SHARE * sum(sample.successes for sample in window)

    def find_failure(self, *, is_home_working: bool) -> TrafficFailure | None:
        window = self._select_window()
        failures, successes = self._count_failures(window), sum(sample.successes for sample in window)
        pages = frozenset(filter(self._should_work, failures))
        if not pages and not successes and not any(sample.rejections for sample in window):
            pages = self._select_new_pages(failures, is_home_working=is_home_working)
        total = sum(count for page, count in failures.items() if page in pages)
        if total < max(self._get_failures_min(pages, successes, is_home_working), FAILING_SHARE * (total + successes)):
            return None
        failing = [sample for sample in window if _is_failing(sample, pages)]
        if len(failing) < REPEATS_MIN or failing[-1] is not window[-1]:
            return None
        if failing[-1].at_s - failing[0].at_s < SUSTAINED_S:
            return None
        status = next(status for (page, status), _ in failing[-1].failures.most_common() if page in pages)
        # Earlier failures with another status, such as the 503s of a first start, are not the start of this one.
        since_s = next(sample.at_s for sample in failing if any((page, status) in sample.failures for page in pages))
        partial = any(sample.successes for sample in window if sample.at_s > since_s)
        return TrafficFailure(pages, status, since_s, partial)

    def _should_work(self, page: str) -> bool:
        return page in self._home or page in self._succeeded_at_s

    def _select_window(self) -> list[_Sample]:
        window: list[_Sample] = []
        requests = 0
        for sample in reversed(self._samples):
            if requests >= WINDOW_REQUESTS_MIN and window[0].at_s - sample.at_s >= WINDOW_S:
                break
            window.append(sample)
            requests += sample.successes + sample.failures.total()
        return window[::-1]

    def _count_failures(self, window: Sequence[_Sample]) -> Counter[str]:
        """Clients routinely abandon long polls, so an abandoned request counts only if its page no longer responds."""
        failures: Counter[str] = Counter()
        for sample in window:
            for (page, status), count in sample.failures.items():
                if status not in ABANDONED or not self.has_succeeded([page], window[-1].at_s - SUSTAINED_S):
                    failures[page] += count
        return failures

    def _select_new_pages(self, failures: Counter[str], *, is_home_working: bool) -> frozenset[str]:
        """Select among pages that have never worked, while every request fails. Scanners rarely repeat a URL."""
        repeated = frozenset(page for page, count in failures.items() if count >= REPEATS_MIN)
        is_whole_site = not self._succeeded_at_s and (not is_home_working or failures.total() >= BUSY_FAILURES_MIN)
        return repeated if len(repeated) > 1 or is_whole_site else frozenset()

    def _get_failures_min(self, pages: frozenset[str], successes: int, is_home_working: bool) -> int:
        if pages <= self._home:  # scanners send malformed requests to the home page
            return BUSY_FAILURES_MIN if is_home_working else FAILURES_MIN
        if len(pages) > 1:
            return FAILURES_MIN
        return BUSY_FAILURES_MIN if successes else SINGLE_PAGE_FAILURES_MIN


def _is_failing(sample: _Sample, pages: frozenset[str]) -> bool:
    return sum(count for (page, _), count in sample.failures.items() if page in pages) > (
        SUSPICIOUS_SHARE * sample.successes
    )
