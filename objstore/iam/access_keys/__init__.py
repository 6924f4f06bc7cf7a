"""Access keys that derive from another identity: service accounts, and the keys of OIDC users."""
