"""OIDC providers, and the verification of their tokens."""
