"""The authorization of S3 requests by policies and ACLs."""
