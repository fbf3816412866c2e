"""Prometheus's text format, version 0.0.4."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import field
from typing import Literal, Self

from shoal.lazy_dataclasses import dataclass

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

Kind = Literal["counter", "gauge", "histogram", "summary"]


@dataclass(slots=True)
class Metric:
    """All series of one name."""

    name: str
    kind: Kind
    description: str
    series: dict[str, float] = field(default_factory=dict)

    def add(self, value: float, suffix: str = "", /, **labels: object) -> Self:
        """Set the value of one series. Histograms and summaries use suffixes such as `_count`."""
        pairs = ",".join(f'{name}="{_escape(str(label))}"' for name, label in labels.items())
        self.series[f"{suffix}{{{pairs}}}" if pairs else suffix] = value
        return self


def encode(metrics: Iterable[Metric]) -> bytes:
    """Leaves out metrics without series. Bytes that are not UTF-8 would fail the scrape, and become `?`."""
    lines = []
    for metric in metrics:
        if metric.series:
            lines.append(f"# HELP {metric.name} {metric.description}\n# TYPE {metric.name} {metric.kind}\n")
            lines += (f"{metric.name}{series} {value:.16g}\n" for series, value in metric.series.items())
    return "".join(lines).encode("utf-8", "replace")


def _escape(label: str) -> str:
    return label.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
