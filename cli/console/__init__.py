"""The tool's interface to the user.

- output.py: report lines, tables, JSON, the exit status, confirmation and refusal. Start here.
- terminal.py: the standard streams and the password prompt.
- wording.py: plurals.
- command_parser.py, argument_values.py, address_spellings.py, usage.py: argparse support for
  `shoal.cli.declarations`.

This package may import `network.addresses`. It must not import trio, so that `shoal --help` stays fast.
"""
