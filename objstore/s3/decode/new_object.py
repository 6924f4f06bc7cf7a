"""Decoder of object attributes in the headers of PutObject, CopyObject and CreateMultipartUpload (s3 rules 4.4 to 4.8)."""

from __future__ import annotations

from objstore.model.objects import SystemMetadata, Tags, UserMetadata
from objstore.s3.authorization.acl import FOR_OWNER_OF_BUCKET, acl_of
from objstore.s3.inputs import NewObject
from objstore.s3.objects.encryption import encryption_request
from objstore.s3.objects.merge import VERSION_ID_HEADER
from objstore.s3.objects.metadata import redirect_location, system_metadata, user_metadata
from objstore.s3.objects.object_lock import lock_of
from objstore.s3.objects.storage_class import storage_class_of
from objstore.s3.objects.tagging import parse_tagging_header
from objstore.s3.request import Headers

__all__ = ["new_object"]


def new_object(
    headers: Headers,
    *,
    takes_metadata: bool = True,
    takes_tags: bool = True,
    decodes_words: bool = True,
) -> NewObject:
    """Parse the attributes of a new object.

    A copy that keeps its source's metadata or tags ignores those of the request (s3 rule 4.9.3), but the redirect location
    always comes from the request (s3 rule 4.9.4). RFC 2047 encoded words are not decoded in form fields (s3 rule 4.6.4).
    """
    system: SystemMetadata
    user: UserMetadata
    if takes_metadata:
        system = system_metadata(headers)
        user = user_metadata(headers, decodes_words=decodes_words)
    else:
        system, user = SystemMetadata(website_redirect_location=redirect_location(headers)), ()
    tags: Tags = ()
    if takes_tags and "x-amz-tagging" in headers:
        tags = parse_tagging_header(
            headers["x-amz-tagging"], is_copied=VERSION_ID_HEADER in headers
        )
    return NewObject(
        system=system,
        user=user,
        tags=tags,
        storage_class=storage_class_of(headers),
        acl=acl_of(headers),
        lock=lock_of(headers),
        for_owner=FOR_OWNER_OF_BUCKET.get(headers.get("x-amz-acl", ""), ""),
        sse=encryption_request(headers),
    )
