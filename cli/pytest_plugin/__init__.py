"""The pytest plugin, described in docs/guides/tests-and-ci.md.

- plugin.py: the options and the fixtures. Start here.
- servers.py: the servers of a session, their reset between tests, and the report of a failed test.
- marker.py: `pytest.mark.shoal`.
- missed_faults.py: notices a fault that cannot reach the application.
- async_clients.py, trio_bridge.py: redis-py's asyncio client under any event loop.
- drop_in.py: the fixture names of pytest-redis and pytest-databases.
- explore.py, cluster_check.py: the options of docs/guides/failures.md.
- exploration.py, runs.py, saved_keys.py, rerun_threads.py, call_site.py, commands.py: exploring one test.

pytest loads plugin.py in every project that has Shoal installed, so that module imports the others only when
a test needs them.
"""
