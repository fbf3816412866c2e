"""A user's terminal, in a folder with a copy of a Compose file."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from tests.cli.runs import Place
from tests.cli.transcripts import blocks, commands, type_in
from tests.processes.compose.engine import run

LONGER_TIMEOUTS = {
    "timeout: 3s": "timeout: 60s",
    "retries: 2": "retries: 100",
    "start_period: 60s": "start_period: 600s",
    "node-timeout 5000": "node-timeout 15000 --cluster-manual-failover-timeout 60000",
}
"""On a busy machine, a node that is merely slow must stay healthy and keep its role."""


class Terminal(Place):
    has_shipped_timeouts = False

    def use_compose_file(self, source: Path, image: str = "shoal") -> None:
        text = source.read_text().replace("image: shoal\n", f"image: {image}\n")
        if not self.has_shipped_timeouts:
            for timeout, longer in LONGER_TIMEOUTS.items():
                text = text.replace(timeout, longer)
        (self.folder / "compose.yaml").write_text(text)

    def type(self, command: str, shown: str = "") -> None:
        """Run a command as a page shows it, and compare its output. The image is already built."""
        print("$", command, flush=True)
        if command.startswith("export "):
            self.environment.update(word.split("=", 1) for word in command.split()[1:])
            return
        settings = self.folder / ".env"
        if settings.exists() and "SHOAL_HOST=0.0.0.0" in settings.read_text():
            self._publish_without_address()
        command = re.sub(r"(shoal |redis-)cli(?= )", r"\g<0> --no-raw", command.replace(" --build", ""))
        type_in(self, command, shown)

    def _publish_without_address(self) -> None:
        """Podman 4.3 takes 0.0.0.0 for a literal destination. Without an address, it publishes on all."""
        file = self.folder / "compose.yaml"
        file.write_text(file.read_text().replace('["${SHOAL_HOST:-127.0.0.1}:', '["'))

    def follow(self, page: Path, checks: Mapping[str, Callable[[], None]]) -> None:
        """Save a page's files and type its commands. After a section, run the check for its heading."""
        sections = dict(section.split("\n", 1) for section in page.read_text().split("\n## ")[1:])
        assert checks.keys() <= sections.keys()
        for heading, text in sections.items():
            for _, block in blocks(text):
                if name := re.match(r"# ~/(\S+)\n", block):
                    file = self.folder / name[1]
                    file.parent.mkdir()
                    file.write_text(block)
                for command, shown in commands(block):
                    self.type(command, shown)
            if heading in checks:
                checks[heading]()


@contextmanager
def open_terminal(folder: Path) -> Iterator[Terminal]:
    """Yield a terminal, and then empty the private engine. After a failure, save the containers' logs."""
    folder.mkdir()
    terminal = Terminal(folder)
    terminal.environment["HOME"] = str(folder)
    try:
        yield terminal
    except Exception:
        for name in _containers():
            with (folder / f"{name}.log").open("w+") as log:
                subprocess.run(["docker", "logs", name], stdout=log, stderr=log, check=False)
                log.seek(0)
                print(f"--- {name}\n", *log.readlines()[-12:], flush=True)
        raise
    finally:
        if containers := _containers():
            subprocess.run(
                ["docker", "kill", *containers], capture_output=True, check=False
            )  # some have ended
            run("docker", "rm", "--force", *containers)
        if volumes := run("docker", "volume", "ls", "--quiet").split():
            run("docker", "volume", "rm", *volumes)


def _containers() -> list[str]:
    return run("docker", "ps", "--all", "--format={{.Names}}").split()
