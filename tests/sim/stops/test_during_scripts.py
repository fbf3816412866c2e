"""With an AOF and no save rules, a stop does not wait for a script. The script's writes reach no file."""

import pytest

from tests.sim.durable.durable_shard import KEY, first_read, shut_down
from tests.sim.failover.restarts import lose_data_files
from tests.sim.failover.unfit_primary import ENDLESS, run_script, start


@pytest.mark.parametrize("loses_files", [False, True])
def test_an_emptied_primary_yields_to_its_old_replica_only_if_it_has_lost_its_files(loses_files):
    cluster, primary, replica = start(replicas=1)
    shut_down(cluster, replica)
    cluster.ask(primary, "DEL", KEY)
    run_script(cluster, primary, ("EVAL", f"redis.call('SET', KEYS[1], 'unfinished') {ENDLESS}", 1, KEY))
    shut_down(cluster, primary)
    primary.clock_ns = lambda: 0
    if loses_files:
        lose_data_files(primary)
    primary.start()
    replica.start()
    assert first_read(cluster) == ("before" if loses_files else None)
