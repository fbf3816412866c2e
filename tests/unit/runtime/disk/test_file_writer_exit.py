"""The writer process shares its node's log."""

import socket
import subprocess
import sys

from shoal.node.runtime.disk import file_writer_program


def test_the_writer_ends_silently_when_its_node_has_died() -> None:
    node, writer = socket.socketpair()
    node.close()
    with writer:
        command = [sys.executable, file_writer_program.__file__, "0"]
        ended = subprocess.run(command, stdin=writer.fileno(), capture_output=True, check=False)
    assert (ended.returncode, ended.stderr) == (0, b"")
