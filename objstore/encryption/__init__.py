"""Server-side encryption: the cipher for object data, and the master keys that wrap data keys."""
