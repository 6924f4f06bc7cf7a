"""Browser form uploads (POST Object): reads and validates the fields that precede the file (s3 rule 2.6).

The signature and the key of such a request are in its body, so up to 20 KiB are read before the sender is authenticated. All
later checks treat the request like an upload by PUT.
"""

from __future__ import annotations

from concurrent.futures import Executor
from typing import Final

import msgspec

from objstore.api.body import Receive, RequestBody
from objstore.model.instant import Instant
from objstore.model.limits import SINGLE_PUT_BYTES_MAX
from objstore.s3.bodies.form import FormDecoder, boundary_of
from objstore.s3.forms.fields import lowered, meant_by_form, with_file_name
from objstore.s3.forms.policy import parse_policy
from objstore.s3.objects.checksums import BodyExpectations, expected_checksums
from objstore.s3.request import S3Request
from objstore.s3.signature import Anonymous, Authenticated, Authenticator
from objstore.s3.signature.outcome import parse_payload

__all__ = ["FormUpload"]

_NOTHING_STATED: Final = BodyExpectations(None, None, None, None)


class FormUpload:
    """One form on its way in; `body` is its file."""

    def __init__(self, request: S3Request, receive: Receive, pool: Executor) -> None:
        """Begin a form. Raises `MalformedPostRequest` where the request does not say how it is framed."""
        self._request = request
        self._form = FormDecoder(boundary_of(request.headers.get("content-type", "")))
        self.body = RequestBody(
            receive,
            _NOTHING_STATED,
            pool=pool,
            payload_sha256=None,
            decoder=self._form,
            size_bytes_max=SINGLE_PUT_BYTES_MAX,
        )

    async def open(
        self, authenticator: Authenticator, *, now: Instant, is_lenient: bool = False
    ) -> tuple[S3Request, Authenticated | Anonymous]:
        """Read up to the file; return the request that the fields stand for, and who signed them.

        Raises what is wrong with the form, its signature or its policy.
        """
        form, body = self._form, self.body
        await body.begin(lambda: form.is_at_file)
        form.require_file()
        fields = with_file_name(form.fields, form.file_name)
        by_name = lowered(fields)
        request = meant_by_form(self._request, by_name)
        proof = authenticator.authenticate_form(by_name)
        if isinstance(proof, Authenticated):
            policy = parse_policy(by_name["policy"], is_lenient=is_lenient)
            sizes = policy.judge(fields, bucket=request.bucket or "", now=now)
            if sizes is not None:
                form.limit(*sizes)
        stated = expected_checksums(request, is_length_required=False)
        payload = parse_payload(
            (by_name.get("x-amz-content-sha256") or "UNSIGNED-PAYLOAD").encode()
        )
        body.expect(msgspec.structs.replace(stated, size_bytes=None), payload.sha256 or None)
        return request, proof
