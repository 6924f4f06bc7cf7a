"""SigV4 verification for the fast path, where a request differs from an earlier one in only a few fields.

It never accepts bytes that `v4` would reject. A `SignedForm` is built from a request that `v4` verified, and the comparison uses
the HMAC over the whole canonical request with the new fields substituted. The secret is looked up for every request, so disabling
an access key also takes effect here.
"""

from __future__ import annotations

import hmac
from collections.abc import Callable, Sequence
from operator import itemgetter
from typing import Any, Final

from objstore.model.instant import Instant
from objstore.model.limits import CLOCK_SKEW_MS_MAX
from objstore.s3.signature.canonical import (
    SignedParts,
    canonical_headers,
    canonical_query,
    join_headers,
    query_pairs,
)
from objstore.s3.signature.scope import HEADER_BLAME, parse_scope
from objstore.s3.signature.timestamps import parse_basic
from objstore.s3.signature.v4 import authorization_components
from objstore.s3.signature.verify import Trust, signed_names_of, string_to_sign

__all__ = ["DATE", "KEY", "PAYLOAD", "SIGNATURE", "SignedForm"]

KEY: Final = b":key"
"""The field that ends the path. No header can have such a name."""
SIGNATURE: Final = b":signature"
DATE: Final = b"x-amz-date"
PAYLOAD: Final = b"x-amz-content-sha256"


class SignedForm:
    """A canonical request with places for what changes. Holds no key material."""

    __slots__ = ("_date_at", "_day", "_pick", "_scope", "_signature_at", "_template", "_trust")

    def __init__(self, parts: SignedParts, trust: Trust, fields: Sequence[bytes]) -> None:
        """Take the form of a request that was verified by its header; `parts` has the path without the key that ends it.

        `fields` names what changes, in the order in which `is_proven` gets it: headers in lower case, `KEY` and `SIGNATURE`.
        """
        headers = join_headers(parts.headers)
        credential, signed_text, _ = authorization_components(headers[b"authorization"])
        self._trust = trust
        self._scope = parse_scope(credential, trust.region, HEADER_BLAME)
        self._day = self._scope.date.encode("ascii")
        self._date_at = fields.index(DATE)
        self._signature_at = fields.index(SIGNATURE)
        signed_names = signed_names_of(signed_text)
        texts = [(KEY, parts.method.encode("ascii") + b"\n" + parts.raw_path)]
        texts.append((b"", b"\n" + canonical_query(query_pairs(parts.query)) + b"\n"))
        for name in signed_names:
            if name in fields:
                texts += [(name, name + b":"), (b"", b"\n")]
            else:
                texts.append((b"", canonical_headers([name], headers)))
        texts.append((b"", b"\n" + b";".join(signed_names) + b"\n"))
        texts.append((PAYLOAD, b"") if PAYLOAD in fields else (b"", headers[PAYLOAD]))
        self._template = b"".join(
            [text.replace(b"%", b"%%") + (b"%b" if field else b"") for field, text in texts]
        )
        self._pick: Callable[[Sequence[bytes]], Any] = itemgetter(
            *(fields.index(field) for field, _ in texts if field)
        )

    def is_proven(self, fields: Sequence[bytes], *, now: Instant) -> bool:
        """Tell whether the signature among the fields is right, and of now (s3 rules 2.2.11, 2.2.12)."""
        timestamp = fields[self._date_at]
        signed_at = parse_basic(timestamp)
        if signed_at is None or abs(signed_at - now) > CLOCK_SKEW_MS_MAX:
            return False
        if timestamp[:8] != self._day:
            return False
        scope, trust = self._scope, self._trust
        secret = trust.credentials.secret_of(scope.access_key)
        if secret is None:
            return False
        key = trust.keys.key_for(secret, date=scope.date, region=scope.region)
        text = string_to_sign(timestamp, scope.text, self._template % self._pick(fields))
        return hmac.compare_digest(key.sign(text), fields[self._signature_at])
