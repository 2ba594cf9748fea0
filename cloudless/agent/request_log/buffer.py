"""Number new requests, and hold them and their gaps in bounded memory until they are stored."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence

from cloudless.agent.logs.archive_format import COPY_FAILED, Gap
from cloudless.agent.request_log.archive import Catalog
from cloudless.agent.request_log.blocks import SEQUENCES_PER_MS, Block, Entry, build_block
from cloudless.core.network.requests.logged_request import LoggedRequest
from cloudless.core.network.requests.request_filter import get_namespace

BUFFER_BYTES_MAX = 8 << 20
"""If the disk cannot keep up, the namespace with the most buffered data loses its oldest requests."""
BLOCK_REQUESTS_MAX = 500
_BLOCK_OVERHEAD_BYTES = 300
_GAP_PERIOD_MS = 3_600_000
"""Gaps that start in different periods stay separate, so that two short gaps do not become one long gap."""


class RequestBuffer:
    """`blocks` has the blocks of each namespace in order. `gaps` is keyed by namespace and reason."""

    def __init__(self) -> None:
        self.sequence = 0
        self.blocks: defaultdict[str, list[Block]] = defaultdict(list)
        self.gaps: dict[tuple[str, str], Gap] = {}
        self._sizes: Counter[str] = Counter()

    @property
    def size(self) -> int:
        return self._sizes.total()

    def add(self, requests: Sequence[LoggedRequest], stored: Catalog) -> None:
        """Add requests, except those that a previous agent process stored after its last checkpoint."""
        entries: defaultdict[str, list[Entry]] = defaultdict(list)
        for request in requests:
            self.sequence = max(self.sequence + 1, request.time_ms * SEQUENCES_PER_MS)
            entries[get_namespace(request.owner)].append((self.sequence, request))
        for namespace, numbered in entries.items():
            last_stored = stored.get_last_sequence(namespace)
            new = [entry for entry in numbered if entry[0] > last_stored]
            for start in range(0, len(new), BLOCK_REQUESTS_MAX):
                self._append(build_block(namespace, new[start : start + BLOCK_REQUESTS_MAX]))

    def add_gap(self, namespace: str, first_ms: int, last_ms: int, reason: str) -> None:
        gap = Gap(str(first_ms // _GAP_PERIOD_MS), 0, 0, first_ms, last_ms, reason)
        self.gaps[namespace, reason] = self.gaps.get((namespace, reason), gap).merge(gap)

    def remove(self, namespace: str, last_sequence: int) -> None:
        """Remove a namespace's blocks up to a sequence number."""
        remaining = [block for block in self.blocks.pop(namespace, ()) if block.last_sequence > last_sequence]
        del self._sizes[namespace]
        if remaining:
            self.blocks[namespace] = remaining
            self._sizes[namespace] = sum(map(_measure, remaining))

    def _append(self, block: Block) -> None:
        self.blocks[block.namespace].append(block)
        self._sizes[block.namespace] += _measure(block)
        while self.size > BUFFER_BYTES_MAX:
            ((namespace, _),) = self._sizes.most_common(1)
            oldest = self.blocks[namespace][0]
            self.add_gap(namespace, oldest.first_ms, oldest.last_ms, COPY_FAILED)
            self.remove(namespace, oldest.last_sequence)


def _measure(block: Block) -> int:
    return block.size + _BLOCK_OVERHEAD_BYTES
