"""The certificates of `shoal up --tls` and of embedded nodes, in the folder `tls` of their directory."""

from __future__ import annotations

import tempfile
from pathlib import Path

from shoal.cli.atomic_files import replace_file
from shoal.cli.errors import CliError
from shoal.cli.local.state import PRIVATE, writing_to
from shoal.cli.network.tls import TlsOptions

FOLDER = "tls"
FILES = ("ca.crt", "node.crt", "node.key", "client.crt", "client.key")
LOCAL_NAMES = ("localhost", "127.0.0.1", "::1")


def create_certificates(directory: Path, host: str) -> None:
    """Create a CA and certificates for the nodes and for clients, unless they exist.

    The CA's key is not saved, so nothing else can ever be signed with it.
    """
    folder = directory / FOLDER
    if folder.exists():
        return
    try:
        import trustme
    except ImportError as problem:
        raise CliError(f"cannot generate certificates ({problem}): pip install trustme") from problem

    authority = trustme.CA(organization_name="Shoal")
    with writing_to(directory):
        directory.mkdir(PRIVATE, parents=True, exist_ok=True)
        partial = Path(tempfile.mkdtemp(prefix=f"{FOLDER}-", dir=directory))
        replace_file(partial / "ca.crt", authority.cert_pem.bytes())
        for name, hosts in (("node", sorted({host, *LOCAL_NAMES})), ("client", ["client.invalid"])):
            issued = authority.issue_cert(*hosts, common_name=name, organization_name="Shoal")
            replace_file(partial / f"{name}.crt", issued.cert_chain_pems[0].bytes())
            replace_file(partial / f"{name}.key", issued.private_key_pem.bytes(), 0o600)
        partial.rename(folder)


def node_directives(directory: Path, port: int) -> dict[str, str]:
    """The directives of a node that uses TLS for everything."""
    folder = directory / FOLDER
    return {
        "port": "0",
        "tls-port": str(port),
        "tls-cluster": "yes",
        "tls-replication": "yes",
        "tls-ca-cert-file": str(folder / "ca.crt"),
        "tls-cert-file": str(folder / "node.crt"),
        "tls-key-file": str(folder / "node.key"),
    }


def client_files(directory: Path) -> dict[str, str]:
    """The files that a client needs, by the name of the option that takes each."""
    names = {"cacert": "ca.crt", "cert": "client.crt", "key": "client.key"}
    return {option: str(directory / FOLDER / name) for option, name in names.items()}


def client_options(directory: Path) -> TlsOptions:
    files = client_files(directory)
    return TlsOptions(cacert=files["cacert"], cert=files["cert"], key=files["key"])
