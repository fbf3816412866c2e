"""OpenSSL's own settings are reached only on the versions of Python whose layout is known."""

from __future__ import annotations

import ssl
import sys

import pytest

from shoal.support import openssl

SUITE = "TLS_AES_128_GCM_SHA256"


def suites(context: ssl.SSLContext) -> list[str]:
    return [cipher["name"] for cipher in context.get_ciphers() if cipher["protocol"] == "TLSv1.3"]


@pytest.mark.skipif(sys.version_info[:2] not in openssl.TESTED_VERSIONS, reason="an untested Python")
def test_the_pointer_leads_to_the_context() -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    openssl.set_ciphersuites(context, SUITE)
    assert suites(context) == [SUITE]


def test_an_untested_python_gets_an_error_that_names_the_tested_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(openssl, "TESTED_VERSIONS", ((3, 9), (3, 10)))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    before = suites(context)
    with pytest.raises(NotImplementedError, match=r"needs a standard build of CPython 3\.9 or 3\.10$"):
        openssl.set_ciphersuites(context, SUITE)
    assert suites(context) == before
