"""What is kept of a link, as it lies in stores."""

from __future__ import annotations

from objstore.iam.state.records import SHARES, AccessKey, Share
from objstore.model.instant import Instant
from objstore.model.names import ObjectKey

FIRST = "01f29b4753eb3ffb6e99a65348415245310102a3626f78c403612f62c0a3616e6ea4414944419194a4414b4941c4067365616c656403c3"


def test_a_share_of_the_first_version_is_understood() -> None:
    """Links are sent to people who cannot be asked to take another one after an upgrade."""
    key = AccessKey("AKIA", b"sealed", Instant(3))
    share = Share(
        "SHARE1", Instant(1), Instant(2), "box", ObjectKey(b"a/b"), None, "ann", "AIDA", (key,)
    )
    assert SHARES.decode(bytes.fromhex(FIRST)) == share
