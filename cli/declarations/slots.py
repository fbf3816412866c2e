"""The commands that move and repair slots."""

from __future__ import annotations

from argparse import ArgumentParser, Namespace
from typing import TYPE_CHECKING

from shoal.cli.console.argument_values import percentage, ranges, slot_amount, weight
from shoal.cli.console.output import Printer
from shoal.cli.declarations.command import Command, Work, bind_options
from shoal.cli.declarations.shared_options import (
    add_force,
    add_move_options,
    add_option,
    add_seed,
    add_transfer_options,
    add_unit_option,
    migrate_options,
)

if TYPE_CHECKING:
    from shoal.cli.network.client import Credentials


class Reshard(Command):
    name = "reshard"
    summary = "move slots with their keys to one node"
    examples = (
        "  shoal reshard --ranges 0-99,200 --to 7002\n"
        "  shoal reshard --with-key user:42 --to 7002\n"
        "  shoal reshard --databases 1 --to 7002 --rate 10MB\n"
        "  shoal reshard 10.0.0.1:7000 --slots 1000 --from all --to 10.0.0.3:7000 --yes\n"
        "After an interruption, the same command moves the rest."
    )

    def add_options(self, parser: ArgumentParser) -> None:
        add_seed(parser)
        add_option(parser, "from", metavar="NODES", help="ports, addresses or ids, comma-separated, or all")
        add_option(parser, "to", metavar="NODE", help="port, address or id of the node that gets the slots")
        amount = parser.add_mutually_exclusive_group()
        amount.add_argument("--slots", "--cluster-slots", type=slot_amount, help="how many slots to move")
        amount.add_argument("--ranges", type=ranges, default=(), help="which slots to move, such as 0-99,200")
        amount.add_argument(
            "--with-key", dest="keys", action="append", default=[], metavar="KEY",
            help="move the slot of this key; may be repeated",
        )  # fmt: skip
        amount.add_argument(
            "--databases", type=ranges, default=(), help="which whole databases to move, such as 1,4-6"
        )
        add_option(parser, "dry-run", action="store_true", help="show the moves without making them")
        add_option(parser, "yes", action="store_true", help="do not ask")
        add_force(parser, "move the slots even if their target must evict keys")
        add_move_options(parser)

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.reshard import run_reshard

        return bind_options(
            run_reshard,
            options,
            options.seed,
            credentials,
            printer,
            migrate_options(options),
            sources=getattr(options, "from"),
            target=options.to,
            count=options.slots,
            databases=[number for first, last in options.databases for number in range(first, last + 1)],
        )


class Rebalance(Command):
    name = "rebalance"
    summary = "give every primary its share of the slots, data or load"
    examples = (
        "  shoal rebalance 127.0.0.1:7000 --dry-run\n"
        "  shoal rebalance 127.0.0.1:7000 --by load\n"
        "  shoal rebalance 127.0.0.1:7000 --use-empty-primaries\n"
        "  shoal rebalance 127.0.0.1:7000 --weight 127.0.0.1:7001=2 127.0.0.1:7002=0\n"
        "It moves the slots without asking. To see the plan first, use --dry-run."
    )

    def add_options(self, parser: ArgumentParser) -> None:
        add_seed(parser)
        add_option(
            parser,
            "weight",
            type=weight,
            action="extend",
            nargs="+",
            default=[],
            metavar="NODE=WEIGHT",
            help="share of a node, named by id or address; 0 empties it (default 1 for each)",
        )
        add_option(
            parser,
            "use-empty-primaries",
            "use-empty-masters",
            action="store_true",
            help="also give slots to primaries that have none",
        )
        add_option(
            parser, "threshold", type=percentage, default=2.0, metavar="PERCENT",
            help="do nothing while every node is this close to its share (default 2)",
        )  # fmt: skip
        add_unit_option(parser, may_drain=False)
        add_option(
            parser, "dry-run", "simulate", action="store_true", help="show the moves without making them"
        )
        add_option(parser, "yes", action="store_true", help="do not ask before splitting a single shard")
        add_force(parser, "move the slots even if their target must evict keys")
        add_move_options(parser)

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.rebalance import run_rebalance

        return bind_options(
            run_rebalance,
            options,
            options.seed,
            credentials,
            printer,
            migrate_options(options),
            weights=options.weight,
        )


class Moves(Command):
    name = "moves"
    summary = "show, watch or cancel the moves of slots that are under way"
    examples = (
        "  shoal moves\n"
        "  shoal moves 10.0.0.1:7000 --follow\n"
        "  shoal moves --cancel\n"
        "A cancellation also ends the reshard, rebalance, del-node or scale that runs the moves."
    )

    def add_options(self, parser: ArgumentParser) -> None:
        add_seed(parser)
        action = parser.add_mutually_exclusive_group()
        action.add_argument("-f", "--follow", action="store_true", help="watch until they have ended")
        action.add_argument(
            "--cancel", action="store_true", help="cancel them; slots that have moved stay where they are"
        )

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.moves import run_moves

        return bind_options(run_moves, options, options.seed, credentials, printer)


class Fix(Command):
    name = "fix"
    summary = "repair a cluster: close open slots, cover unowned slots, move stray keys to their owner"
    examples = (
        "  shoal fix 127.0.0.1:7000 --dry-run          show what would be done\n"
        "  shoal fix 127.0.0.1:7000 --yes\n"
        "  shoal fix 127.0.0.1:7000 --search-multiple-owners\n"
        "Completes an interrupted reshard. No key is dropped: if a key has different values on two nodes,\n"
        "the hidden one is saved as shoal-conflict:..., unless --replace lets the source's value win."
    )

    def add_options(self, parser: ArgumentParser) -> None:
        add_seed(parser)
        add_option(
            parser, "search-multiple-owners", action="store_true",
            help="also look for keys on nodes that do not own their slot",
        )  # fmt: skip
        add_option(
            parser, "fix-with-unreachable-primaries", "fix-with-unreachable-masters",
            dest="with_unreachable", action="store_true",
            help="give away the slots of primaries that are down; "
            "their keys are lost when they come back",
        )  # fmt: skip
        parser.add_argument(
            "--erase-stray-keys",
            dest="discard_strays",
            action="store_true",
            help="delete keys that a former owner of their slot has kept, instead of bringing them back",
        )
        parser.add_argument("--dry-run", action="store_true", help="show the plan, change nothing")
        add_option(parser, "yes", action="store_true", help="do not ask")
        add_force(parser, "bring back stray keys, even though clients may have changed or deleted them since")
        add_transfer_options(parser)
        parser.add_argument(
            "--key-by-key", action="store_true", help="move keys even to a node whose replica is out of sync"
        )

    def bind(self, options: Namespace, credentials: Credentials, printer: Printer) -> Work:
        from shoal.cli.commands.fix import run_fix

        return bind_options(run_fix, options, options.seed, credentials, printer, migrate_options(options))
