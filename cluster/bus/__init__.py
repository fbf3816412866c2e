"""The format of the cluster bus. Start with messages.py. wire.py and extensions.py encode the messages.

link_secret.py authenticates a link.
"""
