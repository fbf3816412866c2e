"""Runs the Compose files and their guides on real containers. Start with `__main__.py`.

- `image.py` builds the images, and `engine.py` runs Podman for Docker Compose.
- `trials.py` has the checks. They use a `terminal.py` and the clients of `writers.py`.
"""
