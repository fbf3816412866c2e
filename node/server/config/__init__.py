"""Directives: their declarations, their values, and the files that hold them.

- `config.py` holds the values. Start here. `directives/` declares each directive, with the types from
  `directive_types.py` and `directive_syntax.py`.
- `command_line.py` and `config_file.py` read the configuration.
- `config_rewrite.py` writes it back, and `portability.py` warns if Redis or Valkey would reject the result.
- `extensions.py` collects what plug-ins declare, and `versions.py` has the versions that a server reports.

CONFIG SET calls `Config.change`, which sets the values and then runs the hooks in
`node/server/apply_config.py` and `node/runtime/apply_config.py`.

May import the packages below `node.server` and the parser of `user` lines, but not `Server`.
"""
