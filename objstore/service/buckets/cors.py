"""CORS preflight requests (s3 rule 6.5)."""

from __future__ import annotations

from objstore.model.errors import CorsForbidden
from objstore.s3.cors import Grant, configuration_of, grant_of
from objstore.s3.inputs import PreflightInput
from objstore.service.ports import Call
from objstore.service.registry import BucketRegistry

__all__ = ["CorsService"]

_REFUSED = (
    "This CORS request is not allowed. This is usually because the evalution of Origin, request method / "
    "Access-Control-Request-Method or Access-Control-Request-Headers are not whitelisted by the resource's CORS spec."
)


class CorsService:
    """Evaluates preflight requests against the bucket's CORS rules."""

    def __init__(self, registry: BucketRegistry, default: bytes = b"") -> None:
        """`default` is the configuration for buckets that have none or do not exist yet."""
        self._registry = registry
        self._default = default

    async def preflight_request(self, _: Call, request: PreflightInput) -> Grant:
        """Return the CORS grant for a preflight request. Raises `CorsForbidden` if no rule matches (s3 rule 6.5.2)."""
        bucket = await self._registry.find(request.bucket)
        rules = (b"" if bucket is None else bucket.cors) or self._default
        if bucket is None and not rules:
            raise _forbidden(request, "Bucket not found")
        if not rules:
            raise _forbidden(request, "CORS is not enabled for this bucket.")
        grant = grant_of(configuration_of(rules), request.question)
        if grant is None:
            raise _forbidden(
                request, _REFUSED, resource="OBJECT" if request.is_object else "BUCKET"
            )
        return grant


def _forbidden(request: PreflightInput, reason: str, *, resource: str = "BUCKET") -> CorsForbidden:
    return CorsForbidden(
        f"CORSResponse: {reason}", method=request.question.method, resource_type=resource
    )
