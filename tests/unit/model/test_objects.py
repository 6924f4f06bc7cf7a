"""Constructors of object versions and uploads."""

from objstore.model.objects import ObjectAttributes, new_upload, new_version


def test_every_attribute_reaches_the_version_directly_and_through_an_upload():
    """A field of `ObjectAttributes` that a constructor omits would be lost on that write path."""
    values = {name: object() for name in ObjectAttributes.__struct_fields__}
    attributes = ObjectAttributes(**values)
    upload = new_upload(
        b"k", "u", 1, attributes, initiator="i", checksum_algorithm=None, checksum_type=None
    )
    assert upload.attributes == attributes
    version = new_version(
        b"k", "v", 1, attributes, size=0, etag="", body=None, compression=None, checksum=None
    )
    assert {name: getattr(version, name) for name in values} == values
