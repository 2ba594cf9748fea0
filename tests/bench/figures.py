"""Benchmark measurements (figures) and their goals (bars).

A figure holds the median and range of several short rounds. Its optional goal is either a ratio or an absolute limit.

A ratio is calculated within each round from two measurements taken seconds apart, so background load affects both
measurements equally. The figure is the median of these ratios. Short bursts of load can still distort a ratio, which
shows up as a wide range.

The stored result, tests/results/bench.json, has these fields:

- `schema`: the format version, which is incremented when a field changes its meaning.
- `date`, `machine`, `versions`: these fields describe the most recent run. Each section also has its own.
- `quick`: true if the run used fewer and shorter rounds and smaller sizes.
- `sections`: the measured sections. A key is a section name, or `SECTION:STEP,STEP` if only some steps were measured.

Each section has these fields:

- `date`: the start time of the measurement in UTC, to the minute.
- `machine`: the CPU count and model, memory in MB, kernel, operating system and load before the run. The host name is
  never stored.
- `versions`: the versions of cloudless (with its commit), Python, grpcio, protobuf, etcd and other measured programs.
- `took_s`, `figures`: the duration and the results.
- `failed`: the reason if the section could not be measured.

Each figure has these fields:

- `name`: an identifier that is stable within its section.
- `text`: a human-readable description.
- `unit`: for example `1/s`, `ms`, `s`, `MB` or `ratio`. The unit is empty for counts.
- `median`, `min`, `max`: statistics over `n` rounds, with four significant digits.
- `n`: the number of rounds. It is 1 for memory, for counts and for percentiles across all rounds.
- `bar`: the goal as `{relation: at_least | at_most, value}`, or null if there is no goal. Some goals also have a
  `stretch` value.
- `met`: whether the median meets the goal, or null if there is no goal.
"""

from __future__ import annotations

import statistics
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Any, Literal

SCHEMA = 2


@dataclass(frozen=True, slots=True)
class Bar:
    """A performance goal: a lower or upper limit for the median of a figure.

    `stretch` is a more ambitious limit. It does not affect whether the goal is met.
    """

    relation: Literal["at_least", "at_most"]
    value: float
    stretch: float | None = None

    def to_plain(self) -> dict[str, Any]:
        return {name: value for name, value in asdict(self).items() if value is not None}

    def met_by(self, median: float) -> bool:
        return median >= self.value if self.relation == "at_least" else median <= self.value


@dataclass(frozen=True, slots=True)
class Figure:
    """A measurement with one value per round. `name` is a stable identifier, and `text` is a description."""

    name: str
    text: str
    unit: str
    values: tuple[float, ...]
    bar: Bar | None = None

    @property
    def median(self) -> float:
        return statistics.median(self.values)

    @property
    def met(self) -> bool | None:
        """Whether the goal is met, or None if the figure has no goal."""
        return self.bar.met_by(self.median) if self.bar else None

    def to_plain(self) -> dict[str, Any]:
        return {
            "name": self.name,
            "text": self.text,
            "unit": self.unit,
            "median": _rounded(self.median),
            "min": _rounded(min(self.values)),
            "max": _rounded(max(self.values)),
            "n": len(self.values),
            "bar": self.bar.to_plain() if self.bar else None,
            "met": self.met,
        }


def at_least(value: float, stretch: float | None = None) -> Bar:
    return Bar("at_least", value, stretch)


def at_most(value: float, stretch: float | None = None) -> Bar:
    return Bar("at_most", value, stretch)


def ratio(name: str, text: str, over: Sequence[float], under: Sequence[float], bar: Bar | None = None) -> Figure:
    """Return a figure whose values are `over / under`, calculated separately for each round."""
    return Figure(name, text, "ratio", tuple(a / b for a, b in zip(over, under, strict=True)), bar)


def _rounded(value: float) -> float:
    """Round to four significant digits. Further digits are noise and would change on every run."""
    return float(f"{value:.4g}")
