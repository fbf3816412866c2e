"""Access control lists: users, their permissions and the log of denials.

- `users.py` and `selectors.py` hold a user's state and apply rules to it. Start here.
- `permissions.py` decides on one command, using the bits that `catalog.py` assigns to commands.
- `lines.py` parses `user` lines, and `description.py` formats them.
- `log.py` is ACL LOG.

`node/server/clients/access.py` applies the rules to clients. The commands are in
`node/server/commands/acl.py`.
"""
