"""MONITOR for a plain client. Each node shows the commands of its own clients, and those of scripts.

Like a subscriber, the client is disconnected when it could miss some: if a link breaks or a node appears.
"""

from __future__ import annotations

from shoal.node.resp.parser import Arguments
from shoal.node.server.cluster.shard_queries.gathering import address_of
from shoal.node.server.monitoring.monitor import Monitors
from shoal.node.server.plain import merges
from shoal.node.server.plain.client import PlainClient
from shoal.node.server.plain.link import Link
from shoal.node.server.plain.survey import HASTE_MS, Survey, is_working, members, new_links, part_of


class Monitor:
    def __init__(self, client: PlainClient, monitors: Monitors) -> None:
        self._client, self._monitors, self._links = client, monitors, new_links(3)
        self._links.on_push, self._links.on_close = self._pushed, lambda link: self._give_up()
        self._is_on = False

    def start(self, argv: Arguments) -> None:
        survey = Survey(self._client.forwarding, self._links, part_of(argv), lambda node: not node.is_myself)
        survey.then(self._client, lambda: self._confirm(survey))

    def end(self) -> None:
        self._is_on = False
        self._monitors.remove(self._client.session)
        for link in list(self._links.by_node.values()):
            link.close("its client has gone")

    def _confirm(self, survey: Survey) -> None:
        error = survey.failure or next(filter(merges.is_error, survey.replies.values()), None)
        if survey.older:
            error = (
                f"-ERR MONITOR needs a newer version of Shoal on {address_of(survey.older[0])}\r\n".encode()
            )
        self._client.answer(error or b"+OK\r\n")
        if error:
            self.end()
        else:
            self._is_on = True
            self._monitors.add(self._client.session)
            self._check_members()

    def _check_members(self) -> None:
        forwarding, links = self._client.forwarding, self._links.by_node
        if any(is_working(node) and not (node.is_myself or node in links) for node in members(forwarding)):
            self._give_up()
        elif self._is_on:
            forwarding.retry_at(self._client.session.steady_ms + HASTE_MS, self._check_members)

    def _give_up(self) -> None:
        if self._is_on:
            self._client.disconnect("it may have missed commands")

    def _pushed(self, link: Link, data: bytes) -> None:
        if self._is_on and not self._client.session.closing:
            self._client.session.send_bytes(merges.elements(data)[0])
