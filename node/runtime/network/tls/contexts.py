"""Builds OpenSSL contexts from the `tls-*` directives. The error messages start like Redis's."""

from __future__ import annotations

import os
import ssl
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from shoal.node.runtime.network.tls.tls_socket import TlsContext
from shoal.node.server.config.config import Config
from shoal.node.server.config.directive_types import DirectiveError
from shoal.support import openssl

_DEFAULT_PROTOCOLS = "TLSv1.2 TLSv1.3"
_PROTOCOLS = {
    "tlsv1": ssl.TLSVersion.TLSv1,
    "tlsv1.1": ssl.TLSVersion.TLSv1_1,
    "tlsv1.2": ssl.TLSVersion.TLSv1_2,
    "tlsv1.3": ssl.TLSVersion.TLSv1_3,
}
_VERIFY_MODES = {"no": ssl.CERT_NONE, "optional": ssl.CERT_OPTIONAL, "yes": ssl.CERT_REQUIRED}

# Python warns about every version before TLS 1.2, which is enabled only if the operator asks for it.
warnings.filterwarnings("ignore", category=DeprecationWarning, module=__name__)


class Contexts(NamedTuple):
    clients: TlsContext
    bus: TlsContext
    """Always requires a certificate. It has its own sessions, so a client cannot resume one on the bus."""
    outbound: TlsContext


def load_contexts(config: Config) -> Contexts:
    """Read the certificates and keys. Raises DirectiveError."""
    _require_files(config)
    clients = _server_context(config, _VERIFY_MODES[config.tls_auth_clients])
    return Contexts(clients, _server_context(config, ssl.CERT_REQUIRED), _outbound_context(config))


def _require_files(config: Config) -> None:
    """Raise DirectiveError unless the directives name all files that the settings need."""
    if not config.tls_cert_file:
        raise DirectiveError("No tls-cert-file configured!")
    if not config.tls_key_file:
        raise DirectiveError("No tls-key-file configured!")
    if bool(config.tls_client_cert_file) != bool(config.tls_client_key_file):
        raise DirectiveError("tls-client-cert-file and tls-client-key-file must be set together")
    verifies = config.tls_cluster or config.tls_replication or config.tls_auth_clients != "no"
    if verifies and not (config.tls_ca_cert_file or config.tls_ca_cert_dir):
        raise DirectiveError(
            "Either tls-ca-cert-file or tls-ca-cert-dir must be specified when tls-cluster, tls-replication"
            " or tls-auth-clients are enabled!"
        )


def _server_context(config: Config, verify_mode: ssl.VerifyMode) -> TlsContext:
    """Build a context for inbound connections. `verify_mode` applies to the peer's certificate."""
    context = TlsContext(ssl.PROTOCOL_TLS_SERVER)
    context.verify_mode = verify_mode
    _configure(context, config)
    _load_identity(context, config.tls_cert_file, config.tls_key_file, config.tls_key_file_pass)
    if not config.tls_prefer_server_ciphers:
        context.options ^= context.options & ssl.OP_CIPHER_SERVER_PREFERENCE  # clears the flag
    if config.tls_dh_params_file:
        with _attempt(f"load DH params file: {config.tls_dh_params_file}"):
            context.load_dh_params(config.tls_dh_params_file)
    with _attempt("configure session caching"):
        _configure_sessions(context, config)
    return context


def _outbound_context(config: Config) -> TlsContext:
    """Build the context for dialing other nodes, with the client certificate if one is set.

    Nodes know each other by addresses that change, so any certificate from the CA is accepted.
    """
    context = TlsContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    _configure(context, config)
    if config.tls_client_cert_file:
        identity = config.tls_client_cert_file, config.tls_client_key_file, config.tls_client_key_file_pass
    else:
        identity = config.tls_cert_file, config.tls_key_file, config.tls_key_file_pass
    _load_identity(context, *identity)
    return context


def _configure(context: TlsContext, config: Config) -> None:
    """Apply the directives that hold in both directions."""
    # Commands and packets carry their own lengths, so an EOF without `close_notify` cannot truncate one.
    context.options |= ssl.OP_NO_RENEGOTIATION | getattr(ssl, "OP_IGNORE_UNEXPECTED_EOF", 0)
    _choose_protocols(context, config.tls_protocols.strip() or _DEFAULT_PROTOCOLS)
    if config.tls_ca_cert_file or config.tls_ca_cert_dir:
        with _attempt("configure CA certificate(s) file/directory"):
            if config.tls_ca_cert_dir:
                os.listdir(config.tls_ca_cert_dir)  # OpenSSL would not look before the first handshake
            context.load_verify_locations(config.tls_ca_cert_file or None, config.tls_ca_cert_dir or None)
    if config.tls_ciphers:
        with _attempt(f"configure ciphers: {config.tls_ciphers}"):
            context.set_ciphers(config.tls_ciphers)
    if config.tls_ciphersuites:
        with _attempt(f"configure ciphersuites: {config.tls_ciphersuites}"):
            openssl.set_ciphersuites(context, config.tls_ciphersuites)


def _choose_protocols(context: TlsContext, names: str) -> None:
    """Allow the TLS versions in `names`, the value of `tls-protocols`. Raises DirectiveError."""
    chosen = set(names.lower().split())
    if not chosen <= _PROTOCOLS.keys():
        raise DirectiveError(
            "Invalid tls-protocols specified."
            " Use a combination of 'TLSv1', 'TLSv1.1', 'TLSv1.2' and 'TLSv1.3'."
        )
    versions = {_PROTOCOLS[name] for name in chosen}
    # OpenSSL needs a range. If the list has a gap, the versions below it are left out.
    lowest = max(version for version in versions if version - 1 not in versions)
    with _attempt(f"configure protocols: {names}"):
        context.minimum_version = lowest
        context.maximum_version = max(versions)


def _load_identity(context: TlsContext, certificate: str, key: str, passphrase: str) -> None:
    """Load a certificate and its private key. The DirectiveError names the file that is at fault."""
    with _attempt(f"load certificate: {certificate}"):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(certificate)  # to name the right file
    with _attempt(f"load private key: {key}"):
        # With None instead of an empty passphrase, OpenSSL would prompt on the terminal.
        context.load_cert_chain(certificate, key, os.fsencode(passphrase))


def _configure_sessions(context: TlsContext, config: Config) -> None:
    """Turn session resumption off, or set the size and timeout of its cache.

    Where the limits cannot be set, only their defaults are accepted.
    """
    if not config.tls_session_caching:
        context.options |= ssl.OP_NO_TICKET
        context.num_tickets = 0
        openssl.disable_session_cache(context)
        return
    limits = config.tls_session_cache_size, config.tls_session_cache_timeout
    try:
        openssl.limit_session_cache(context, *limits)
    except NotImplementedError:
        if limits != (Config.tls_session_cache_size.default, Config.tls_session_cache_timeout.default):
            raise


@contextmanager
def _attempt(action: str) -> Iterator[None]:
    """Turn an error in the block into the DirectiveError "Failed to `action`"."""
    try:
        yield
    except (OSError, ValueError, NotImplementedError) as error:
        raise DirectiveError(f"Failed to {action}: {openssl.error_text(error)}") from None
