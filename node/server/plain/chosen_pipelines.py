"""The classes of `pipelines.py`, compiled or in Python, as this node runs them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from shoal.node.implementation import IS_COMPILED

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.server.native.pipelines import ClientPipeline, Request, UpstreamPipeline, split_values
else:
    from shoal.node.server.plain.pipelines import ClientPipeline, Request, UpstreamPipeline, split_values

__all__ = ["ClientPipeline", "UpstreamPipeline", "Request", "split_values"]
