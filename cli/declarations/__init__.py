"""Each command's name, help and options, and how the options become the arguments of its function.

Start with command.py, then `Check` in inspecting.py. To add a command, declare it here, list it in
`cli/arguments.py`, and write its function in `cli/commands/`.

Every start of the tool imports these modules, also for `--help` and for a shell's completion script. So they
import trio and the commands only inside the methods that run.
"""
