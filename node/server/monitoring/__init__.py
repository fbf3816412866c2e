"""What a server measures and records about itself.

- `command_timing` times commands and feeds the slow log and the latency monitor. Start there.
- `command_logs` and `slowlog` are behind COMMANDLOG and SLOWLOG, and `latency` is behind LATENCY.
- `monitor` is behind MONITOR. `redaction` hides passwords there and in the command logs.
- `traffic` is behind CLUSTER SLOT-STATS and HOTKEYS. Its `meter` feeds `slot_counters` and `hot_keys`.

The commands that report all this are in `node/server/commands`. These modules may import the context and
`Session`, but nothing that runs commands.
"""
