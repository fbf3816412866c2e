"""Prometheus's text format, version 0.0.4."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import field
from functools import lru_cache
from typing import Literal, Self

from shoal.support.lazy_dataclasses import dataclass

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

Kind = Literal["counter", "gauge", "histogram", "summary"]
_NOT_IN_NAMES = re.compile("[^a-zA-Z0-9_]")


@dataclass(slots=True)
class Metric:
    """All series of one name."""

    name: str
    kind: Kind
    description: str
    series: dict[str, float] = field(default_factory=dict)

    def add(self, value: float, suffix: str = "", /, **labels: str | int) -> Self:
        """Set the value of one series. Histograms and summaries use suffixes such as `_count`."""
        self.series[suffix + _braces(*labels.items()) if labels else suffix] = value
        return self


def encode(metrics: Iterable[Metric]) -> bytes:
    """Render metrics in the text format, leaving out those without series.

    An invalid character in a name becomes `_`, as in redis_exporter.
    """
    lines = []
    for metric in metrics:
        if metric.series:
            name = _NOT_IN_NAMES.sub("_", metric.name)
            lines.append(f"# HELP {name} {metric.description}\n# TYPE {name} {metric.kind}\n")
            lines += [f"{name}{series} {value:.16g}\n" for series, value in metric.series.items()]
    return "".join(lines).encode()


@lru_cache(maxsize=4096)  # each scrape has nearly the same series
def _braces(*labels: tuple[str, str | int]) -> str:
    return "{" + ",".join([f'{name}="{_escape(str(label))}"' for name, label in labels]) + "}"


def _escape(label: str) -> str:
    """Escape a label's value.

    Bytes that are not UTF-8 become `?` here, so that labels that differ only in them are one series.
    """
    text = label.encode("utf-8", "replace").decode()
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
