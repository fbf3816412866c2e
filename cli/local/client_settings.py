"""The settings of plain clients for a single shard, as Python that is ready to paste."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from shoal.cli.console.output import Printer
from shoal.cli.network.addresses import Address


def sentinel_settings(
    addresses: Sequence[Address], name: str, *, has_password: bool, tls_files: Mapping[str, str]
) -> dict[str, list[str]]:
    """The lines for each library. A node wants the same password and certificates in both of its roles."""
    sentinels = [(address.host, address.port) for address in addresses]
    login: dict[str, object] = {"password": "..."} if has_password else {}
    files: dict[str, object] = {}
    if tls_files:
        names = {"ssl_ca_certs": "cacert", "ssl_certfile": "cert", "ssl_keyfile": "key"}
        files = {option: tls_files[file] for option, file in names.items()}
    options = {**login, **({"ssl": True, **files} if files else {})}
    urls = ";".join(f"sentinel://{':...@' * has_password}{address}" for address in addresses)
    transport = {"master_name": name, **({"sentinel_kwargs": options} if options else {})}
    django: dict[str, object] = {
        "CLIENT_CLASS": "django_redis.client.SentinelClient",
        "CONNECTION_FACTORY": "django_redis.pool.SentinelConnectionFactory",
        "SENTINELS": sentinels,
    }
    if options:
        django |= {"SENTINEL_KWARGS": options, "CONNECTION_POOL_KWARGS": options}
    both = f", sentinel_kwargs={options}, **{options}" if options else ""
    celery_tls = {**files, "ssl_cert_reqs": 2}
    return {
        "redis-py": [
            "from redis.sentinel import Sentinel",
            f"client = Sentinel({sentinels}{both}).master_for({name!r})",
        ],
        "Celery": [
            f"broker_url = result_backend = {urls!r}",
            f"broker_transport_options = result_backend_transport_options = {transport}",
            *([f"broker_use_ssl = redis_backend_use_ssl = {celery_tls}"] if files else []),
            "# A failover can lose the job that a worker is fetching, unless you start the shard with",
            "# shoal up --single-shard --durable -- --at-least-once-pops yes",
        ],
        "Django": [
            "CACHES = {'default': {'BACKEND': 'django_redis.cache.RedisCache',",
            f"    'LOCATION': {f'redis://{name}/0'!r}, 'OPTIONS': {django}}}}}",
        ],
    }


def print_settings(settings: Mapping[str, Sequence[str]], printer: Printer) -> None:
    for library, lines in settings.items():
        for number, line in enumerate(lines):
            printer.line(f"{'' if number else library:<11}{line}")
