"""Runs the Compose files and their guides on real containers. Start with `__main__.py`.

- `image.py` builds the images, and `engine.py` runs Docker's engine or Podman for Docker Compose.
- `trials.py` has the fixed checks. They use a `terminal.py` and the clients of `writers.py`.
- `week.py` draws random steps, and `workload.py` checks what its clients see.
"""
