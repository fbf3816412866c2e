"""Runs the tool on a single shard, and an application with the settings that it prints."""

from __future__ import annotations

from tests.cli.conftest import shoal

USE_THE_SETTINGS = """
import celery, django.conf, django.core.cache
django.conf.settings.configure(CACHES=CACHES)
django.core.cache.cache.set_many({"page": 1, "other": 2})
app = celery.Celery(config_source="__main__")
app.backend.store_result(app.send_task("job").id, 7, "SUCCESS")
print(client.exists(":1:page"), client.llen("celery"), len(client.keys("celery-task-meta*")))
"""


def succeeds(*arguments: object) -> str:
    outcome = shoal(*arguments)
    assert outcome.status == 0, outcome.out + outcome.err
    return outcome.out + outcome.err
