"""A plug-in whose command names are not valid as metric names."""

from shoal.node.commands.registry import command
from shoal.node.commands.spec import Flag

for name in ("A.B", "A-B", 'A"B'):
    declare = command(
        name,
        arity=1,
        flags=Flag.FAST,
        group="generic",
        since="1.0.0",
        complexity="O(1)",
        summary="Returns 1.",
    )
    declare(lambda call: 1)
