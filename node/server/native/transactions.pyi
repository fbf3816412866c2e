from collections import deque

from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import Reply
from shoal.node.server.native.dispatch import NativeDispatcher
from shoal.node.server.runner import CommandRunner
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session

class NativeTransactions:
    def __init__(
        self, context: ServerContext, dispatcher: NativeDispatcher, runner: CommandRunner
    ) -> None: ...
    def run_leading(self, session: Session, waiting: deque[Arguments], room: int) -> bool: ...
    def replay_leading(self, session: Session, waiting: deque[Arguments]) -> tuple[int, Reply]: ...
    def queue_leading(self, session: Session, waiting: deque[Arguments]) -> int: ...
    def run_queued(self, session: Session) -> bool: ...
