"""The takeover of MinIO's volumes, which the manual calls an in-place import, and the stand-in for its server. See DESIGN.md."""
