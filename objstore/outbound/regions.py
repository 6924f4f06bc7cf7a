"""The host and signing region for a bucket whose region a server has named."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

__all__ = ["Route"]

_REGION: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,62}")
_AWS_REGION: Final = r"[a-z]{2}(?:-[a-z]+)+-[0-9]+"
_AWS_HOST: Final = re.compile(
    rf"(s3(?:-fips)?(?:\.dualstack)?)(?:[.-]{_AWS_REGION}|-external-1)?(\.amazonaws\.com(?:\.cn)?(?::[0-9]+)?)"
)


class Route(NamedTuple):
    """Where the requests for a bucket go, and the region that they are signed for."""

    host: str
    region: str

    def in_region(self, region: str) -> Route:
        """Only a public AWS endpoint changes its host, so a response cannot direct credentials to another server."""
        if aws := _AWS_HOST.fullmatch(self.host.lower()):
            is_valid = re.fullmatch(_AWS_REGION, region)
            return Route(f"{aws[1]}.{region}{aws[2]}", region) if is_valid else self
        return Route(self.host, region) if _REGION.fullmatch(region) else self
