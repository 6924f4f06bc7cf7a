"""Admin API operations on identities, keys, policies and share links."""
