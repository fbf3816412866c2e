from collections import deque
from collections.abc import Callable, Iterable

from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import CommandError
from shoal.node.server.replay import Applied
from shoal.node.server.scripting.calls import CompiledScripts
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.session import Session

class NativeInput:
    scripts: CompiledScripts
    replay_in_place: Callable[[Session, bytes, int], Applied]
    def __init__(self, server: object) -> None: ...
    def forward_to(
        self, acl: object, forwarding: object, is_simple: Callable[[CommandEntry], bool]
    ) -> None: ...
    def receive(self, session: Session, data: bytes) -> None: ...
    def receive_all(self, received: Iterable[tuple[Session, bytes]]) -> None: ...
    def execute_share(self, session: Session, waiting: deque[Arguments]) -> None: ...
    def replay(self, session: Session, waiting: deque[Arguments]) -> tuple[int, list[CommandError]]: ...
