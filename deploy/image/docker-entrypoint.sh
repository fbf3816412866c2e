#!/bin/sh
# Images that extend the Redis image call its entry point by this name.
exec shoal-entrypoint "$@"
