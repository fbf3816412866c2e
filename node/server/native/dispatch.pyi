from collections import deque

from shoal.node.resp.parser import Arguments
from shoal.node.server.clients.access import AccessControl
from shoal.node.server.runner import CommandRunner
from shoal.node.server.state.command_table import CommandTable
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session

class NativeDispatcher:
    def __init__(
        self, context: ServerContext, table: CommandTable, runner: CommandRunner, acl: AccessControl
    ) -> None: ...
    def propagate(self) -> int: ...
    def run_leading(self, session: Session, waiting: deque[Arguments], room: int) -> int: ...
