"""What the keyspace and its stores keep of their observers and indexes."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from shoal.node.dataset.observers import KeyIndex
from shoal.node.implementation import IS_COMPILED

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.dataset.native.key_filters import KeyFilter, Observers
else:
    from shoal.node.dataset.key_filters import KeyFilter, Observers

__all__ = ["IndexFactory", "KeyFilter", "Observers"]

IndexFactory = Callable[[], KeyIndex]
"""Creates an empty index, and identifies it. Usually this is its class."""
