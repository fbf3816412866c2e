"""The commands that need no cluster to start from, and have options of their own kind."""

from __future__ import annotations

from argparse import ArgumentParser, Namespace

from shoal.cli.console.command_parser import SubcommandParser
from shoal.cli.console.output import Printer
from shoal.cli.declarations.command import Declaration, Subparsers
from shoal.cli.declarations.shared_options import add_login_options
from shoal.cli.errors import CliError
from shoal.cli.shell.options import add_shell_command
from shoal.cli.torture.options import add_torture_command
from shoal.support.systems import CAN_RUN_NODES, NEEDS_POSIX


class Shell(Declaration):
    name = "cli"

    def add_to(self, commands: Subparsers) -> ArgumentParser:
        parser = add_shell_command(commands)
        add_login_options(parser)
        return parser

    def run(self, options: Namespace, printer: Printer) -> int:
        from shoal.cli.shell.modes import run_shell

        return run_shell(options)


class Torture(Declaration):
    name = "torture"

    def add_to(self, commands: Subparsers) -> ArgumentParser:
        return add_torture_command(commands)

    def run(self, options: Namespace, printer: Printer) -> None:
        if not CAN_RUN_NODES:
            raise CliError(NEEDS_POSIX)
        import trio

        from shoal.cli.commands.torture import run_torture

        trio.run(run_torture, options, printer, strict_exception_groups=True)


class AboutTheTool(Declaration):
    """A command that uses the parser of the whole tool."""

    def __init__(self, tool: SubcommandParser) -> None:
        self._tool = tool


class Completion(AboutTheTool):
    name = "completion"

    def add_to(self, commands: Subparsers) -> ArgumentParser:
        parser = commands.add_parser(
            self.name,
            help="print a completion script for a shell",
            description='Print a completion script. In bash, load it with: eval "$(shoal completion bash)"',
        )
        parser.add_argument("shell", choices=("bash", "fish", "zsh"))
        return parser

    def run(self, options: Namespace, printer: Printer) -> int:
        import shtab

        for line in shtab.complete(self._tool, options.shell).splitlines():
            printer.line(line)
        return 0


class Help(AboutTheTool):
    name = "help"

    def add_to(self, commands: Subparsers) -> ArgumentParser:
        parser = commands.add_parser(self.name, help="list all commands, or show the help of one")
        parser.add_argument("topic", nargs="?")
        return parser

    def run(self, options: Namespace, printer: Printer) -> int:
        if options.topic:
            self._tool.find(options.topic).print_help()
        else:
            for line in self._tool.format_all_commands().splitlines():
                printer.line(line)
        return 0


class Version(AboutTheTool):
    name = "version"

    def add_to(self, commands: Subparsers) -> ArgumentParser:
        return commands.add_parser(self.name, help="show the version")

    def run(self, options: Namespace, printer: Printer) -> int:
        self._tool.parse(["--version"])
        return 0
