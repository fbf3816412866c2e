# Runs the long run and the linters on every supported Python, the sanitizers on one,
# and the quick run on macOS. Tests that need real Redis or Valkey servers are left to .ci/run.
name: Tests

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  tests:
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13", "3.14"]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          fetch-depth: 0 # a test upgrades from an earlier release
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - run: pip install -e '.[all]' -c constraints.txt
      - run: python -m tests lint
      - run: env -u CI python -m tests only architecture
      # With CI set, a test that lacks a server or a program would fail instead of being skipped.
      - id: quick
        run: env -u CI python -m tests
      - if: ${{ !cancelled() && steps.quick.outcome != 'skipped' }}
        run: env -u CI python -m tests rest except architecture
      - if: ${{ !cancelled() && steps.quick.outcome != 'skipped' }}
        run: |
          pip wheel --no-deps --wheel-dir dist .
          python -m tests.installed dist/*.whl ${{ matrix.python == '3.11' && 'lowest' || 'newest' }}

  # This job has not run yet. Until it passes, Shoal counts as untested on macOS.
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: pip install -e '.[quick]' -c constraints.txt
      - run: env -u CI python -m tests

  sanitizers:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: pip install -e '.[all]' -c constraints.txt
      - run: env -u CI python -m tests.sanitize short
