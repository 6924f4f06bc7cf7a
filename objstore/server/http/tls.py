"""TLS certificates: loading at startup, reloading while running, and clear errors for invalid ones.

A new certificate and key get their own context, and the active context switches new connections to it. So a failed renewal leaves
the working certificate in place. A change of key type (RSA after ECDSA) also drops the old certificate, which OpenSSL would
otherwise keep in the same context and prefer.
"""

from __future__ import annotations

import ssl
import time
from pathlib import Path

from objstore.model.instant import Instant
from objstore.model.startup import StartupError

__all__ = ["expiry_notice", "expiry_s", "is_trusted", "load_tls", "reload_tls"]

_NEXT_STEP = "use a PEM certificate chain (server certificate first) and the matching PEM key without a passphrase"

_NO_CHECK_TIME = ssl.VerifyFlags(0x200000)
"""X509_V_FLAG_NO_CHECK_TIME of OpenSSL, for which Python has no name."""
_SOON_S = 14 * 86_400


def load_tls(cert: Path, key: Path) -> ssl.SSLContext:
    """Return a server context of TLS 1.2 or later. Raises `StartupError` when the pair cannot be used."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    # Clients know which cipher is fast on their hardware. Many prefer AES-128, which also costs the server less than AES-256.
    context.options &= ~ssl.OP_CIPHER_SERVER_PREFERENCE
    context.set_alpn_protocols(["http/1.1"])
    _load_pair(context, cert, key)
    return context


def reload_tls(context: ssl.SSLContext, cert: Path, key: Path) -> None:
    """Serve new connections with the pair that the files hold now; on `StartupError` nothing changed."""
    renewed = load_tls(cert, key)

    def hand_over(connection: ssl.SSLObject, _name: str | None, _context: ssl.SSLContext) -> None:
        connection.context = renewed

    context.sni_callback = hand_over  # called for clients that name no host, too


def is_trusted(cert: Path, key: Path, host: str, *, authority: Path | None = None) -> bool:
    """Tell whether clients on this machine accept the certificate for a host: tried, in memory.

    With `authority` they know the certificates of that file instead of those of the machine.
    """
    client = ssl.create_default_context(cafile=authority)
    client.verify_flags &= ~ssl.VerifyFlags.VERIFY_X509_PARTIAL_CHAIN  # few clients have it
    return _shake_hands(client, load_tls(cert, key), host) is not None


def expiry_s(context: ssl.SSLContext) -> float:
    """Return when the certificate expires that new connections get, as Unix time; 0 where that cannot be told."""
    client = ssl.create_default_context()
    client.check_hostname = False
    client.verify_mode = ssl.CERT_NONE
    shown = _shake_hands(client, context)
    certificate = shown and shown.getpeercert(binary_form=True)
    if not certificate:
        return 0
    # What it says is read for a client that knows it, whatever the date.
    client.load_verify_locations(cadata=certificate)
    client.verify_flags |= ssl.VerifyFlags.VERIFY_X509_PARTIAL_CHAIN | _NO_CHECK_TIME
    client.verify_mode = ssl.CERT_REQUIRED
    verified = _shake_hands(client, context)
    facts = verified and verified.getpeercert()
    return ssl.cert_time_to_seconds(str(facts["notAfter"])) if facts else 0


def expiry_notice(expires_s: float, now: Instant) -> str:
    """Return what somebody should know about the end of a certificate; empty where that is far away."""
    now_s = now / 1000
    if not expires_s or expires_s > now_s + _SOON_S:
        return ""
    day = time.strftime("%Y-%m-%d", time.gmtime(expires_s))
    return f"expires on {day}" if expires_s > now_s else f"expired on {day}: clients reject it"


def _shake_hands(
    client_context: ssl.SSLContext, server_context: ssl.SSLContext, host: str | None = None
) -> ssl.SSLObject | None:
    """Connect a client and a server in memory; return the client's end, None where it does not take the certificate."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = client_context.wrap_bio(to_client, to_server, server_hostname=host)
    server = server_context.wrap_bio(to_server, to_client, server_side=True)
    for end in (client, server, client, server):
        try:
            end.do_handshake()
        except ssl.SSLWantReadError:
            continue
        except ssl.SSLError:
            return None
    return client


def _load_pair(context: ssl.SSLContext, cert: Path, key: Path) -> None:
    try:
        context.load_cert_chain(cert, key, password=_refuse_passphrase)
    except ssl.SSLError as error:
        raise StartupError(_explain(error, cert, key), next_step=_NEXT_STEP) from error
    except OSError as error:
        raise StartupError(
            f"cannot read {cert} or {key}: {error.strerror}", next_step=_NEXT_STEP
        ) from error
    except _PassphraseAskedError as error:
        raise StartupError(f"{key} is encrypted with a passphrase", next_step=_NEXT_STEP) from error


class _PassphraseAskedError(Exception):
    """OpenSSL wants a passphrase; nobody sits at a terminal to give one."""


def _refuse_passphrase() -> str:
    raise _PassphraseAskedError


def _explain(error: ssl.SSLError, cert: Path, key: Path) -> str:
    match error.reason or "":  # OpenSSL sometimes gives none
        case "KEY_VALUES_MISMATCH":
            return f"{key} is not the private key of the certificate in {cert}"
        case "NO_START_LINE" | "PEM_LIB" | "":
            return f"{cert} or {key} is not in PEM format"
        case _:
            reason = str(error.reason).lower().replace("_", " ")
            return f"{cert} and {key} cannot be used: {reason}"
