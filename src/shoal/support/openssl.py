"""The OpenSSL settings that Python's `ssl` module does not expose, for the node and the tool.

They are set with ctypes, in the library that `ssl` is linked to. Some Python builds link OpenSSL statically
and hide its functions. There, and on a Python that is not in TESTED_VERSIONS, these functions raise
NotImplementedError.
"""

from __future__ import annotations

import _ssl
import ctypes
import os
import ssl
import sys
from ctypes import c_long, c_void_p

TESTED_VERSIONS = ((3, 11), (3, 12), (3, 13), (3, 14), (3, 15))
"""The layout of an `ssl.SSLContext` is private to CPython, and a wrong pointer would crash the process.

Add a version only after tests/unit/test_openssl.py has passed on it.
"""

# From <openssl/ssl.h>
_CTRL_SET_SESS_CACHE_SIZE = 42
_CTRL_SET_SESS_CACHE_MODE = 44
_SESS_CACHE_OFF = 0


def set_ciphersuites(context: ssl.SSLContext, names: str) -> None:
    """Choose the ciphers of TLS 1.3. Raises ValueError if OpenSSL knows none of the names."""
    library, pointer = _open(context)
    if not library.SSL_CTX_set_ciphersuites(pointer, os.fsencode(names)):
        library.ERR_clear_error()  # or the next read on any connection would report this error
        raise ValueError("no cipher suite can be selected")


def limit_session_cache(context: ssl.SSLContext, size: int, seconds: int) -> None:
    """Set how many sessions a server keeps, and how long a session or a ticket stays valid."""
    library, pointer = _open(context)
    library.SSL_CTX_ctrl(pointer, _CTRL_SET_SESS_CACHE_SIZE, c_long(size), None)
    library.SSL_CTX_set_timeout(pointer, c_long(seconds))


def disable_session_cache(context: ssl.SSLContext) -> None:
    library, pointer = _open(context)
    library.SSL_CTX_ctrl(pointer, _CTRL_SET_SESS_CACHE_MODE, c_long(_SESS_CACHE_OFF), None)


def error_text(error: BaseException) -> str:
    """Describe a failure without OpenSSL's error codes and source locations."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"certificate verify failed: {error.verify_message}"
    if isinstance(error, ssl.SSLError):
        reason = getattr(error, "reason", None)
        return reason.lower().replace("_", " ") if reason else str(error.args[-1]).partition(" (_ssl")[0]
    return error.strerror if isinstance(error, OSError) and error.strerror else str(error)


def _open(context: ssl.SSLContext) -> tuple[ctypes.CDLL, c_void_p]:
    """Return the library and the context's `SSL_CTX *`, which CPython stores after the object header."""
    _require_tested_python()
    library = ctypes.CDLL(getattr(_ssl, "__file__", None))
    if hasattr(library, "SSL_CTX_ctrl") and library.OpenSSL_version_num() == ssl.OPENSSL_VERSION_NUMBER:
        return library, c_void_p.from_address(id(context) + object.__basicsize__)
    raise NotImplementedError("this build of Python does not give access to the setting")


def _require_tested_python() -> None:
    is_standard = sys.implementation.name == "cpython" and "t" not in sys.abiflags  # t: free-threaded
    if not is_standard or sys.version_info[:2] not in TESTED_VERSIONS:
        versions = " or ".join(f"{major}.{minor}" for major, minor in TESTED_VERSIONS)
        raise NotImplementedError(f"this setting needs a standard build of CPython {versions}")
