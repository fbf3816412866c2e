"""The TLS options of redis-cli."""

from __future__ import annotations

import os
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING

from shoal.cli.errors import CliError

if TYPE_CHECKING:
    import ssl


@dataclass(frozen=True)
class TlsOptions:
    """Each field is named after its command-line option."""

    cacert: str | None = None
    cacertdir: str | None = None
    cert: str | None = None
    key: str | None = None
    sni: str | None = None
    insecure: bool = False
    tls_ciphers: str | None = None
    tls_ciphersuites: str | None = None

    @cached_property
    def context(self) -> ssl.SSLContext:
        """The SSL context for these options. Raises CliError for a bad option."""
        import ssl

        from shoal.support.openssl import error_text, set_ciphersuites

        if self.key and not self.cert:
            raise CliError("--key needs --cert")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # A private CA vouches for any node. Anyone can get a certificate from a public one, so names matter.
        context.check_hostname = not (self.insecure or self.cacert or self.cacertdir)
        if self.insecure:
            context.verify_mode = ssl.CERT_NONE
        elif context.check_hostname:
            context.load_default_certs()
        option = ""
        try:
            if self.cacert:
                option = f"--cacert {self.cacert}"
                context.load_verify_locations(self.cacert)
            if self.cacertdir:
                option = f"--cacertdir {self.cacertdir}"
                os.listdir(self.cacertdir)
                context.load_verify_locations(capath=self.cacertdir)
            if self.cert:
                option = f"--cert {self.cert} with the key in {self.key or 'the same file'}"
                context.load_cert_chain(self.cert, self.key)
            if self.tls_ciphers:
                option = "--tls-ciphers"
                context.set_ciphers(self.tls_ciphers)
            if self.tls_ciphersuites:
                option = "--tls-ciphersuites"
                set_ciphersuites(context, self.tls_ciphersuites)
        except (OSError, ValueError, NotImplementedError) as problem:
            raise CliError(f"cannot use {option} ({error_text(problem)})") from problem
        return context


def describe_failure(problem: BaseException) -> str:
    """Say why a TLS connection broke before its first reply, and what to try."""
    from shoal.support.openssl import error_text

    while problem.__cause__ is not None:
        problem = problem.__cause__
    reason = error_text(problem) or "no answer in time"
    if reason.startswith("certificate verify failed"):
        return f"({reason}); name the server's CA with --cacert"
    return f"({reason}); check that the port uses TLS, and whether it wants --cert and --key"
