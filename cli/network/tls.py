"""The TLS options of redis-cli and redis-py."""

from __future__ import annotations

import os
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING

from shoal.cli.errors import CliError, ConnectionLostError
from shoal.cli.network.addresses import is_ip
from shoal.support.error_texts import KnownError

if TYPE_CHECKING:
    import ssl


OPTION_NAMES = ("cacert", "cacertdir", "cert", "key", "sni", "insecure", "tls_ciphers", "tls_ciphersuites")
"""The fields of `TlsOptions` that are command-line options. A URL's parameters may set others."""


@dataclass(frozen=True)
class TlsOptions:
    """How to encrypt the connections to one server or cluster."""

    cacert: str | None = None
    cacertdir: str | None = None
    cert: str | None = None
    key: str | None = None
    sni: str | None = None
    insecure: bool = False
    tls_ciphers: str | None = None
    tls_ciphersuites: str | None = None
    ca_data: str | None = None
    key_password: str | None = field(default=None, repr=False)
    check_hostname: bool | None = None
    min_version: int | None = None
    seed_hosts: tuple[str, ...] = ()
    """The hosts that the user has named."""
    prefix: str = "--"
    """How the options for this server begin, for advice."""
    hint: str = ""
    """What to add to the advice, if the command has two servers."""

    def names_for(self, host: str) -> list[str]:
        """Return the names to verify a server against. One of them must match.

        A hosted cluster lists its nodes by IP address, but its certificate names only the endpoint.
        """
        if self.sni:
            return [self.sni]
        if not is_ip(host):
            return [host]
        return [host, *(name for name in dict.fromkeys(self.seed_hosts) if not is_ip(name))]

    @cached_property
    def context(self) -> ssl.SSLContext:
        """The SSL context for these options. Raises CliError for a bad option."""
        import ssl

        if self.key and not self.cert:
            raise CliError(f"{self.prefix}key needs {self.prefix}cert")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # A private CA vouches for any node. Anyone can get a certificate from a public one, so names matter.
        has_own_ca = bool(self.cacert or self.cacertdir or self.ca_data)
        checks_name = not has_own_ca if self.check_hostname is None else self.check_hostname
        context.check_hostname = checks_name and not self.insecure
        if self.insecure:
            context.verify_mode = ssl.CERT_NONE
        elif not has_own_ca:
            context.load_default_certs()
        self._configure(context)
        return context

    def _configure(self, context: ssl.SSLContext) -> None:
        import ssl

        from shoal.support.openssl import error_text, set_ciphersuites

        option = ""
        try:
            if self.cacert:
                option = f"{self.prefix}cacert {self.cacert}"
                context.load_verify_locations(self.cacert)
            if self.cacertdir:
                option = f"{self.prefix}cacertdir {self.cacertdir}"
                os.listdir(self.cacertdir)
                context.load_verify_locations(capath=self.cacertdir)
            if self.ca_data:
                option = "the URL's ssl_ca_data"
                context.load_verify_locations(cadata=self.ca_data)
            if self.cert:
                option = f"{self.prefix}cert {self.cert} with the key in {self.key or 'the same file'}"
                context.load_cert_chain(self.cert, self.key, self.key_password)
            if self.tls_ciphers:
                option = f"{self.prefix}tls-ciphers"
                context.set_ciphers(self.tls_ciphers)
            if self.tls_ciphersuites:
                option = f"{self.prefix}tls-ciphersuites"
                set_ciphersuites(context, self.tls_ciphersuites)
            if self.min_version:
                option = "the URL's ssl_min_version"
                context.minimum_version = ssl.TLSVersion(self.min_version)
        except (OSError, ValueError, TypeError, NotImplementedError) as problem:
            raise CliError(f"cannot use {option} ({error_text(problem)})") from problem

    def failure(self, server: str, problem: BaseException) -> ConnectionLostError:
        """Say why a connection broke before its first reply, and what to try."""
        from shoal.support.openssl import error_text

        while problem.__cause__ is not None:
            problem = problem.__cause__
        reason = error_text(problem) or "no answer in time"
        text = f"TLS with {server} failed ({reason})"
        prefix = self.prefix
        if not KnownError.BAD_CERTIFICATE.matches(reason):
            advice = f"check that the port uses TLS, and whether it wants {prefix}cert and {prefix}key"
            return ConnectionLostError(f"{text}; {advice}{self.hint}")
        advice = f"name the server's CA with {prefix}cacert, or skip the check with {prefix}insecure"
        if "mismatch" in reason:
            advice = f"give the name in its certificate with {prefix}sni"
        return CertificateError(f"{text}; {advice}{self.hint}")


class CertificateError(ConnectionLostError):
    """A server's certificate has failed verification."""
