"""Backup and restore of a whole store. See DESIGN.md. Point-in-time restore of a bucket is in `objstore.service.pitr`."""
