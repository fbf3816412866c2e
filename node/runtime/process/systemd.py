"""Reports the state of the node to systemd, as sd_notify(3) describes."""

from __future__ import annotations

import os
import socket
from contextlib import suppress

LOADING = b"STATUS=Loading the dataset\n"
READY = b"STATUS=Ready to accept connections\nREADY=1\n"
STOPPING = b"STOPPING=1\n"


def is_supervised(supervised: str) -> bool:
    """Whether the directive `supervised` allows reports, and systemd waits for them."""
    return supervised in ("systemd", "auto") and bool(os.environ.get("NOTIFY_SOCKET"))


def why_unsupervised(supervised: str) -> str | None:
    """The reason if the directive names a supervisor that gets no reports."""
    if supervised == "upstart":
        return "upstart is not supported"
    if supervised == "systemd" and not is_supervised(supervised):
        return "NOTIFY_SOCKET is not set; the unit needs Type=notify"
    return None


def report(supervised: str, state: bytes) -> None:
    """Send one datagram to the socket that systemd named, if the node is supervised."""
    if not is_supervised(supervised):
        return
    address = os.environ["NOTIFY_SOCKET"]
    if address.startswith("@"):
        # This names a socket in Linux's abstract namespace.
        address = "\0" + address[1:]
    with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        sock.sendto(state, address)
