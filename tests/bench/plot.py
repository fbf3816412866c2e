"""Draws line charts side by side, as an SVG image that is small enough to keep in the repository."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from math import log

from tests.bench.servers import PROGRAMS

PALETTE = ("#0072b2", "#56b4e9", "#cc79a7", "#e69f00", "#d55e00", "#009e73", "#999999", "#000000")
COLORS = dict(zip(PROGRAMS, PALETTE, strict=True))
WIDTH, HEIGHT = 380, 280
LEFT, RIGHT, TOP, BOTTOM = 45, 340, 40, 205
GRID_STEPS = [digit * 10.0**power for power in range(-2, 4) for digit in (1, 2, 5)]


@dataclass(frozen=True)
class Chart:
    title: str
    axis: str
    points: dict[int, dict[str, float]]
    """The figure of each server, by position on the logarithmic horizontal axis."""

    @property
    def servers(self) -> list[str]:
        return list(next(iter(self.points.values())))


def render(charts: Sequence[Chart]) -> str:
    size = f'width="{WIDTH * len(charts)}" height="{HEIGHT}"'
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">',
        f'<rect {size} fill="white"/>',
    ]
    for index, chart in enumerate(charts):
        lines += [f'<g transform="translate({WIDTH * index})">', *_draw(chart), "</g>"]
    for index, name in enumerate(charts[0].servers):
        x, y = LEFT + 145 * index, HEIGHT - 15
        lines += [_dot(x, y - 4, name), _text(x + 10, y, PROGRAMS[name].title, "start")]
    return "\n".join([*lines, "</svg>\n"])


def _draw(chart: Chart) -> Iterator[str]:
    highest = max(max(figures.values()) for figures in chart.points.values())
    step = next(step for step in GRID_STEPS if highest < 6 * step)
    grid = [step * index for index in range(int(highest / step) + 2)]
    first, last = min(chart.points), max(chart.points)

    def x(position: int) -> int:
        return round(LEFT + (RIGHT - LEFT) * log(position / first) / (log(last / first) or 1))

    def y(figure: float) -> int:
        return round(BOTTOM - (BOTTOM - TOP) * figure / grid[-1])

    yield _text(WIDTH // 2, TOP - 18, chart.title)
    yield _text(WIDTH // 2, BOTTOM + 35, chart.axis)
    for level in grid:
        yield f'<path d="M{LEFT} {y(level)}H{RIGHT}" stroke="#ddd"/>'
        yield _text(LEFT - 10, y(level) + 4, f"{level:g}", "end")
    for position in chart.points:
        yield _text(x(position), BOTTOM + 18, f"{position:,}")
    for name in chart.servers:
        corners = [(x(position), y(figures[name])) for position, figures in chart.points.items()]
        path = " ".join(f"{across},{down}" for across, down in corners)
        yield f'<polyline points="{path}" fill="none" stroke="{COLORS[name]}" stroke-width="2"/>'
        yield from (_dot(*corner, name) for corner in corners)


def _text(x: int, y: int, text: str, anchor: str = "middle") -> str:
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}">{text}</text>'


def _dot(x: int, y: int, server: str) -> str:
    return f'<circle cx="{x}" cy="{y}" r="4" fill="{COLORS[server]}"/>'
