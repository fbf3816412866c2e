"""The settings of plain clients for a plain port or a single shard, as Python that is ready to paste."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from urllib.parse import quote, urlencode

from shoal.cli.console.output import Printer
from shoal.cli.network.addresses import HIDDEN_PASSWORD, Address

_TLS_OPTIONS = {"ssl_ca_certs": "cacert", "ssl_certfile": "cert", "ssl_keyfile": "key"}


def plain_url(address: Address, database: int, *, has_password: bool, tls_files: Mapping[str, str]) -> str:
    """Build a client URL, with a placeholder for the password.

    redis-py reads its certificates from the URL, and so do the libraries on top of it.
    """
    login = f":{HIDDEN_PASSWORD}@" * has_password
    url = f"{'rediss' if tls_files else 'redis'}://{login}{address}/{database}"
    return url + tls_query(tls_files) if tls_files else url


def tls_query(tls_files: Mapping[str, str]) -> str:
    """Return the query that gives redis-py the certificates, with its question mark."""
    options = {"ssl_cert_reqs": "required", **redis_py_files(tls_files)}
    return f"?{urlencode(options, safe='/', quote_via=quote)}"


def redis_py_files(tls_files: Mapping[str, str]) -> dict[str, str]:
    """Map the arguments of redis-py to a client's files."""
    return {option: tls_files[file] for option, file in _TLS_OPTIONS.items()}


def plain_settings(url: str) -> dict[str, list[str]]:
    """Return sample settings for each client library. The first one names the URL for the others."""
    return {
        "URL": [f"REDIS_URL = {url!r}"],
        "redis-py": ["from redis import Redis", "client = Redis.from_url(REDIS_URL)"],
        "Celery": ["broker_url = result_backend = REDIS_URL"],
        "Django": [
            "CACHES = {'default': {'BACKEND': 'django.core.cache.backends.redis.RedisCache',",
            "    'LOCATION': REDIS_URL}}",
        ],
    }


def sentinel_settings(
    addresses: Sequence[Address], name: str, *, has_password: bool, tls_files: Mapping[str, str]
) -> dict[str, list[str]]:
    """Return sample Sentinel settings for each client library.

    A node wants the same password and certificates in both of its roles.
    """
    sentinels = [(address.host, address.port) for address in addresses]
    login: dict[str, object] = {"password": "..."} if has_password else {}
    files = redis_py_files(tls_files) if tls_files else {}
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
