"""Keeps usage lines short, by showing a group of options as one placeholder."""

from __future__ import annotations

from argparse import Action, ArgumentParser
from collections.abc import Collection, Iterable
from typing import Any


def fold_in_usage(parser: ArgumentParser, folded: Collection[Action], placeholder: str) -> None:
    """Replace these options in the usage line by a placeholder, which follows all other options."""

    class Formatter(parser.formatter_class):  # type: ignore[name-defined,misc]
        def add_usage(self, usage: str | None, actions: Iterable[Action], *rest: Any, **named: Any) -> None:
            shown = [action for action in actions if action not in folded]
            shown.append(Action([placeholder], dest="", nargs=0))
            super().add_usage(usage, shown, *rest, **named)

    parser.formatter_class = Formatter
