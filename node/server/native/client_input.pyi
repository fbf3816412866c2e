from collections.abc import Iterable

from shoal.node.server.client_input import ClientInput
from shoal.node.server.native.dispatch import NativeDispatcher
from shoal.node.server.native.scripts import NativeScripts
from shoal.node.server.native.transactions import NativeTransactions
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session

class NativeInput:
    def __init__(
        self,
        context: ServerContext,
        dispatcher: NativeDispatcher,
        scripts: NativeScripts,
        transactions: NativeTransactions,
        python_input: ClientInput,
    ) -> None: ...
    def receive(self, session: Session, data: bytes) -> None: ...
    def receive_all(self, received: Iterable[tuple[Session, bytes]]) -> None: ...
