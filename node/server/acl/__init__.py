"""Access control lists: users, their permissions and the log of denials.

- `access.py` authenticates clients, checks their commands and changes users. Start here.
- `users.py` and `selectors.py` hold a user's state and apply rules to it.
- `permissions.py` decides on one command, using the bits that `catalogue.py` assigns to commands.
- `lines.py` parses `user` lines, and `description.py` formats them.
- `log.py` is ACL LOG. `revoking.py` finds subscriptions that a change forbids.

May import command declarations, the server's context, sessions and `clients`, but not `Server`.
The ACL commands are in `node/server/commands/acl.py`.
"""
