"""What is kept of policies that name users, as it lies in stores."""

from __future__ import annotations

from objstore.iam.state.records import ENTITIES
from objstore.model.objects import BucketRecord
from objstore.model.versioned import RecordCodec

BUCKET = (
    "01999c8b9ed39cf87e9fa3626f78c41069696969696969696969696969696969"
    "a26162a2313201a1720190c2c400c4027b7dc0ac4f626a656374577269746572a0c0"
)
ROLE = "0130ffdb29473b7bbf9da6726561646572a441524f4101a12f909090a09090a27b7da0cd0e10"


def test_policies_from_before_ids_were_kept_go_by_names():
    """After an upgrade nobody puts his policies again."""
    bucket = RecordCodec(BucketRecord, version=1).decode(bytes.fromhex(BUCKET))
    assert (bucket.policy, bucket.ownership, bucket.policy_ids) == (b"{}", "ObjectWriter", ())
    role = ENTITIES.decode(bytes.fromhex(ROLE))
    assert (role.trust, role.session_s_max, role.trust_ids) == ("{}", 3600, ())
