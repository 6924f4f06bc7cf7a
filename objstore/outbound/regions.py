"""The host and signing region for a bucket whose region a server has named."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

__all__ = ["Route", "region_of_host"]

_REGION: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,62}")
_CLOUD_REGION: Final = r"[a-z]{2}(?:-[a-z]+)+-[0-9]+"
_CLOUD_HOST: Final = re.compile(
    rf"(?P<service>s3(?:-fips)?(?:\.dualstack)?)(?:[.-](?P<region>{_CLOUD_REGION})|-external-1)?"
    r"(?P<domain>\.(?:amazonaws\.com(?:\.cn)?|wasabisys\.com|backblazeb2\.com)(?::[0-9]+)?)"
)
"""The public endpoints of the providers that have a host for each region."""


class Route(NamedTuple):
    """Where the requests for a bucket go, and the region that they are signed for."""

    host: str
    region: str

    def in_region(self, region: str) -> Route:
        """A host changes only within its provider's domain, so a response cannot direct credentials to another server."""
        if cloud := _CLOUD_HOST.fullmatch(self.host.lower()):
            is_valid = re.fullmatch(_CLOUD_REGION, region)
            host = f"{cloud['service']}.{region}{cloud['domain']}"
            return Route(host, region) if is_valid else self
        return Route(self.host, region) if _REGION.fullmatch(region) else self


def region_of_host(text: str) -> str:
    """Return the region of a provider's host in a name or URL, or an empty string."""
    found = _CLOUD_HOST.search(text.lower())
    if found is None:
        return ""
    return found["region"] or ("us-east-1" if "wasabisys" in found["domain"] else "")
