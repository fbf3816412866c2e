from collections import deque

from shoal.node.resp.parser import Arguments
from shoal.node.server.native.dispatch import NativeDispatcher
from shoal.node.server.runner import CommandRunner
from shoal.node.server.scripting.scripts import Scripts
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session

class NativeScripts:
    def __init__(
        self, context: ServerContext, dispatcher: NativeDispatcher, runner: CommandRunner, scripts: Scripts
    ) -> None: ...
    def run_leading(self, session: Session, waiting: deque[Arguments], room: int, began_ns: int) -> int: ...
    @property
    def address(self) -> bytes: ...
    @property
    def started_ns(self) -> int | None: ...
    def hand_over(self) -> None: ...
