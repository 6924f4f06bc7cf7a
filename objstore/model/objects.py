"""Core records of the store: buckets, object versions, bodies, uploads and parts.

The catalog stores these records (in the envelope of `objstore.model.versioned`) and services exchange them. They are immutable; a
change creates a new record.

Location of an object's data
    `InlineBody`    in the catalog, up to the inline limit
    `ExtentBody`    one `Extent`: the bytes of a single write, split into blocks of equal size
    `PartsBody`     a completed multipart upload: runs of part sizes; each part's extent is stored in that part's row

Every body has the *traits* `data`, `extent`, `upload_id` and `parts_count`. Read them instead of testing its type, so that a new
type must state what it holds (`tests/tidy/test_body_traits.py`). `StoredForm` says how the stored bytes encode the client's.

A block has no record of its own. Its name derives from the data ID, the part number and the block index. The primary drives of
its shards derive from the ring at `ring_version`, and `Extent.misplaced` lists the exceptions.
"""

from __future__ import annotations

from enum import Enum
from typing import ClassVar, Final, TypeAlias

import msgspec

from objstore.model.checksums.algorithms import Checksum, ChecksumAlgorithm, ChecksumType
from objstore.model.encryption import Encryption
from objstore.model.instant import Instant
from objstore.model.merge import Origin, Provenance
from objstore.model.names import (
    AccountId,
    BucketId,
    BucketName,
    CanonicalId,
    DataId,
    DriveId,
    ObjectKey,
    UploadId,
    VersionId,
)
from objstore.model.object_lock import ObjectLock
from objstore.model.rate_limits import RateLimit
from objstore.model.stored_form import Compression, CompressionSetting, StoredForm

__all__ = [
    "MARK",
    "REDUCED_MARK",
    "Body",
    "BucketRecord",
    "Charge",
    "Conditions",
    "Extent",
    "ExtentBody",
    "Identity",
    "InlineBody",
    "Misplaced",
    "ObjectAttributes",
    "ObjectVersion",
    "Part",
    "PartRun",
    "PartsBody",
    "PublicAccessBlock",
    "Quota",
    "Scheme",
    "SystemMetadata",
    "Tags",
    "Upload",
    "Usage",
    "UserMetadata",
    "Versioning",
    "new_upload",
    "new_version",
    "with_provenance",
]

UserMetadata: TypeAlias = tuple[tuple[str, str], ...]
"""Lower-case names without `x-amz-meta-`, with their values, in order of arrival."""
Tags: TypeAlias = tuple[tuple[str, str], ...]


class Versioning(Enum):
    """State of a bucket; there is no way back to UNSET (s3 rule 4.15.1)."""

    UNSET = ""
    ENABLED = "Enabled"
    SUSPENDED = "Suspended"


class Identity(msgspec.Struct, frozen=True):
    """Who sends a request. `access_key` is empty for the anonymous caller."""

    name: str
    access_key: str
    canonical_id: CanonicalId
    account_id: AccountId
    is_root: bool = False
    """Whether the credentials have all of root's permissions. Only they get root's exceptions, which no policy can grant.

    It is false for a session, service account or share link of root that has a policy.
    """

    @property
    def is_anonymous(self) -> bool:
        return not self.access_key


class Scheme(msgspec.Struct, frozen=True, array_like=True):
    """How a block is spread: `k` data shards and `m` parity shards; k=1 means m further copies."""

    k: int
    m: int

    @property
    def width(self) -> int:
        return self.k + self.m

    @property
    def durable_shards_min(self) -> int:
        """Shards that must be durable before a write is acknowledged.

        Coded: k+1. Copies: a majority, and at least two where there are two.
        """
        if self.k > 1:
            return self.k + 1
        return min(self.width, max(2, self.width // 2 + 1))


class Misplaced(msgspec.Struct, frozen=True, array_like=True):
    """A shard that is not at the home that the ring names; `drive` is None while it exists nowhere."""

    block: int
    shard: int
    drive: DriveId | None


MARK: Final = Misplaced(-1, 0, None)
"""Not a shard. As the first entry of `Extent.misplaced`, it keeps the extent in the repair queue until it has its proper scheme
and drives."""
REDUCED_MARK: Final = Misplaced(-1, 1, None)
"""Like `MARK`, for data whose proper scheme is that of `REDUCED_REDUNDANCY`."""


class Extent(msgspec.Struct, frozen=True, array_like=True):
    """The bytes of one write: `size` bytes in blocks of `block_size` (the last one shorter)."""

    data_id: DataId
    part: int
    size: int
    block_size: int
    scheme: Scheme
    ring_version: int
    misplaced: tuple[Misplaced, ...] = ()

    @property
    def blocks_count(self) -> int:
        """Number of blocks; an extent of no bytes has none."""
        return -(-self.size // self.block_size)

    @property
    def marks(self) -> tuple[Misplaced, ...]:
        """The entry `MARK` or `REDUCED_MARK`, or nothing."""
        return tuple(entry for entry in self.misplaced[:1] if entry.block == MARK.block)

    @property
    def misplaced_shards(self) -> tuple[Misplaced, ...]:
        """The other entries of `misplaced`."""
        return self.misplaced[len(self.marks) :]

    @property
    def misplaced_blocks(self) -> list[int]:
        return sorted({entry.block for entry in self.misplaced_shards})


class InlineBody(msgspec.Struct, frozen=True, array_like=True, tag="i"):
    """Object data that is stored in the catalog. In index rows `data` is empty, and is read on demand."""

    data: bytes = b""

    extent: ClassVar[None] = None
    upload_id: ClassVar[None] = None
    parts_count: ClassVar[int] = 0


class ExtentBody(msgspec.Struct, frozen=True, array_like=True, tag="e"):
    """The bytes of a single write on the drives."""

    extent: Extent

    data: ClassVar[bytes] = b""
    upload_id: ClassVar[None] = None
    parts_count: ClassVar[int] = 0


class PartRun(msgspec.Struct, frozen=True, array_like=True):
    """`count` parts numbered upwards from `first_number`, each of `size` bytes."""

    first_number: int
    count: int
    size: int


class PartsBody(msgspec.Struct, frozen=True, array_like=True, tag="p"):
    """The parts of a finished multipart upload, in order, as runs of equal size."""

    upload_id: UploadId
    runs: tuple[PartRun, ...]

    data: ClassVar[bytes] = b""
    extent: ClassVar[None] = None

    @property
    def parts_count(self) -> int:
        return sum(run.count for run in self.runs)


Body: TypeAlias = InlineBody | ExtentBody | PartsBody


class SystemMetadata(msgspec.Struct, frozen=True, array_like=True):
    """Headers that S3 keeps and returns verbatim (s3 rule 4.4.1); an empty value counts as absent."""

    content_type: str | None = None
    cache_control: str | None = None
    content_disposition: str | None = None
    content_encoding: str | None = None
    content_language: str | None = None
    expires: str | None = None
    website_redirect_location: str | None = None


class ObjectAttributes(msgspec.Struct, frozen=True, gc=False):
    """The attributes that a write gives an object, apart from its data. This value is never stored.

    `ObjectVersion` and `Upload` store each attribute in a field of the same name.
    """

    system: SystemMetadata = SystemMetadata()
    user: UserMetadata = ()
    tags: Tags = ()
    storage_class: str = ""
    acl: str = ""
    owner: CanonicalId = CanonicalId("")
    lock: ObjectLock | None = None
    encryption: Encryption | None = None


class Charge(msgspec.Struct, frozen=True, array_like=True):
    """The quota charge that a renamed or restored version shares with its source (`objstore.model.charges`)."""

    key: ObjectKey
    """The reserved key of the row that counts the charge's holders."""
    is_rewritten: bool = False
    """Whether the version's data is not linked to that of the charge's first version."""


class ObjectVersion(msgspec.Struct, frozen=True, array_like=True):
    """One version of a key: an object or a delete marker."""

    key: ObjectKey
    version_id: VersionId
    last_modified: Instant
    owner: CanonicalId
    is_delete_marker: bool = False
    size: int = 0
    etag: str = ""
    """Without quotes; `<hex>-<parts>` for multipart."""
    body: Body = InlineBody()
    checksum: Checksum | None = None
    system: SystemMetadata = SystemMetadata()
    user: UserMetadata = ()
    tags: Tags = ()
    storage_class: str = "STANDARD"
    sequence: int = 0
    """Position in the history of its key; larger is newer. The catalog assigns it, and a merge may lower it."""
    acl: str = ""
    """Name of its access control list (`objstore.s3.authorization.acl`); empty = the owner alone."""
    lock: ObjectLock | None = None
    encryption: Encryption | None = None
    origin: Origin | None = None
    arrived: Instant | None = None
    """When this store received it, if `last_modified` follows the clock of another store."""
    charge: Charge | None = None
    """Set by the catalog if quotas count this version together with others."""
    compression: Compression | None = None
    """Always None for a multipart object, because each part has its own."""

    @property
    def form(self) -> StoredForm:
        """The stored form of an object without parts."""
        return StoredForm(self.size, self.compression, self.encryption is not None)


class Part(msgspec.Struct, frozen=True, array_like=True):
    """One uploaded part. `crc64nvme` is kept for uploads without an algorithm, which end up with that checksum."""

    number: int
    size: int
    etag: str
    last_modified: Instant
    body: InlineBody | ExtentBody
    checksum: Checksum | None = None
    crc64nvme: bytes = b""
    salt: bytes = b""
    """Selects the subkey of an encrypted part. Each upload attempt has its own."""
    compression: Compression | None = None

    @property
    def form(self) -> StoredForm:
        return StoredForm(self.size, self.compression, bool(self.salt), self.number, self.salt)

    def has_algorithm_of(self, whole: Checksum | None) -> bool:
        """Return whether the part's checksum has the algorithm of its object's. It need not if the upload named none."""
        return bool(self.checksum and whole and self.checksum.algorithm is whole.algorithm)


class Upload(msgspec.Struct, frozen=True, array_like=True):
    """An open multipart upload; everything that the object will carry is fixed here (s3 rule 4.11.1)."""

    upload_id: UploadId
    key: ObjectKey
    initiated: Instant
    owner: CanonicalId
    initiator: CanonicalId
    system: SystemMetadata = SystemMetadata()
    user: UserMetadata = ()
    tags: Tags = ()
    storage_class: str = "STANDARD"
    checksum_algorithm: ChecksumAlgorithm | None = None
    checksum_type: ChecksumType | None = None
    acl: str = ""
    lock: ObjectLock | None = None
    encryption: Encryption | None = None

    @property
    def attributes(self) -> ObjectAttributes:
        """The attributes of the object that completing the upload creates."""
        return ObjectAttributes(*(getattr(self, name) for name in _ATTRIBUTES))


_ATTRIBUTES: Final = ObjectAttributes.__struct_fields__


def new_version(  # noqa: PLR0913 - the fields of the record
    key: ObjectKey,
    version_id: VersionId,
    at: Instant,
    attributes: ObjectAttributes,
    *,
    size: int,
    etag: str,
    body: Body,
    compression: Compression | None,
    checksum: Checksum | None,
) -> ObjectVersion:
    """Return the record of a new object. The attributes are listed by hand because every small PUT runs this."""
    return ObjectVersion(
        key,
        version_id,
        at,
        owner=attributes.owner,
        size=size,
        etag=etag,
        body=body,
        compression=compression,
        checksum=checksum,
        system=attributes.system,
        user=attributes.user,
        tags=attributes.tags,
        storage_class=attributes.storage_class,
        acl=attributes.acl,
        lock=attributes.lock,
        encryption=attributes.encryption,
    )


def with_provenance(version: ObjectVersion, provenance: Provenance) -> ObjectVersion:
    """Return a new version with the identity that it had in another store."""
    return msgspec.structs.replace(
        version,
        version_id=provenance.version_id,
        last_modified=provenance.last_modified,
        etag="" if version.is_delete_marker else provenance.etag or version.etag,
        origin=Origin(provenance.is_replica),
    )


def new_upload(  # noqa: PLR0913 - the fields of the record
    key: ObjectKey,
    upload_id: UploadId,
    at: Instant,
    attributes: ObjectAttributes,
    *,
    initiator: CanonicalId,
    checksum_algorithm: ChecksumAlgorithm | None,
    checksum_type: ChecksumType | None,
) -> Upload:
    return Upload(
        upload_id=upload_id,
        key=key,
        initiated=at,
        initiator=initiator,
        checksum_algorithm=checksum_algorithm,
        checksum_type=checksum_type,
        **{name: getattr(attributes, name) for name in _ATTRIBUTES},
    )


class Conditions(msgspec.Struct, frozen=True, array_like=True):
    """Conditions of a write, judged in the same step as the commit (s3 rule 4.5).

    `if_match` is an ETag without quotes, or `*` where the operation accepts it (deletes).
    """

    if_none_match: bool = False
    if_match: str | None = None
    if_sequence: int | None = None
    """The sequence that the current object must have. Unlike an ETag, it differs for every write."""


class Usage(msgspec.Struct, frozen=True, array_like=True):
    """What a bucket holds, exact at every commit."""

    objects: int = 0
    """Keys whose current version is an object."""
    versions: int = 0
    """All versions that are objects, current ones included."""
    delete_markers: int = 0
    size_bytes: int = 0
    """Bytes of all versions."""
    uploads: int = 0
    part_bytes: int = 0
    """Bytes of parts of open uploads."""
    snapshot_bytes: int = 0
    """Bytes of versions that have left the bucket, and that its snapshots keep."""
    shared_bytes: int = 0
    """Bytes that the fields above count more than once, because renamed and restored versions repeat their source."""

    @property
    def used_bytes(self) -> int:
        """The bytes that count toward a quota."""
        return max(self.size_bytes + self.snapshot_bytes - self.shared_bytes, 0) + self.part_bytes

    @property
    def logical_bytes(self) -> int:
        """The bytes of every version and uploaded part in full, including those that snapshots keep."""
        return self.size_bytes + self.snapshot_bytes + self.part_bytes


class PublicAccessBlock(msgspec.Struct, frozen=True, array_like=True):
    """What keeps a bucket from being public, whatever its policy and its lists of access say (s3 rule 6.2.3)."""

    block_public_acls: bool = False
    ignore_public_acls: bool = False
    block_public_policy: bool = False
    restrict_public_buckets: bool = False


class Quota(msgspec.Struct, frozen=True, array_like=True):
    """How much a bucket may hold; None = as much as there is room for."""

    bytes_max: int | None = None
    """Of all versions, the parts of open uploads, and the versions that only snapshots keep."""
    objects_max: int | None = None
    """Every version that is an object counts."""


class BucketRecord(msgspec.Struct, frozen=True, array_like=True):
    """A bucket as the control store keeps it. Versioning lives in the catalog, where it orders writes."""

    name: BucketName
    bucket_id: BucketId
    owner: CanonicalId
    owner_account: AccountId
    created: Instant
    region: str
    spread: int = 1
    """Over how many partitions its keys spread; a power of two."""
    tags: Tags = ()
    is_deleting: bool = False
    cors: bytes = b""
    """Rules for pages of other origins (`objstore.model.buckets.cors`); empty = none."""
    policy: bytes = b""
    """As it was sent; empty for none."""
    public_access_block: PublicAccessBlock | None = None
    ownership: str = ""
    """Of objects, as S3 names it; empty where nobody said."""
    acl: str = ""
    """Name of its access control list (`objstore.s3.authorization.acl`); empty = the owner alone."""
    quota: Quota | None = None
    policy_ids: tuple[tuple[str, str], ...] = ()
    """Users and roles that the policy names, with the ids that they had when it came."""
    configurations: tuple[tuple[str, str], ...] = ()
    """Subresource and item ID of each configuration that is stored separately (`objstore.service.configurations.operations`)."""
    settings_revision: int = 0
    """Counts the changes to the configurations that the catalog enforces (`objstore.model.buckets.settings`)."""
    settings_applied: int = 0
    """The latest revision that every partition is known to have."""
    has_snapshots: bool = False
    """Set before the bucket's first snapshot, and never cleared. Jobs skip the other buckets."""
    snapshot: int = 0
    """If set, catalog reads with this record see that snapshot instead of the live bucket. It is never stored."""
    rate_limit: RateLimit | None = None
    compression: CompressionSetting | None = None
    """None follows the store's default."""

    def has_configuration(self, subresource: str) -> bool:
        """Return whether a separately stored configuration is set."""
        for name, _ in self.configurations:  # noqa: SIM110 - several times faster than a generator, on every request
            if name == subresource:
                return True
        return False

    @property
    def has_pending_settings(self) -> bool:
        """Whether a change of the settings is in flight or was interrupted."""
        return self.settings_applied < self.settings_revision
