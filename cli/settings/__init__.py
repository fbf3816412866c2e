"""What the nodes of a cluster should have in common: users, functions and directives.

- reading.py: the settings of one node. Start here.
- users.py, directives.py: what it means that two nodes have the same.
- differences.py: where nodes differ, for `shoal check` and `shoal why`.
- joining.py, copying.py, defaults.py, saving.py: giving a new node the settings of a member.

Settings hold passwords and their hashes. No message may quote them.
"""
