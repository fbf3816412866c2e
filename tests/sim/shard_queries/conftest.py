from tests.unit.plug_ins.conftest import _forget_declarations  # noqa: F401
