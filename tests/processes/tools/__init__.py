"""redis-cli, valkey-cli and the benchmark tools against Shoal."""
