"""Compiled handlers for the common cases of the most common commands. Start with `call.pxd`.

A command is declared once, in Python. A handler here only gets the first try at running it.
"""
