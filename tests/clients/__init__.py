"""Client libraries, job queues and tools against real Shoal nodes."""
