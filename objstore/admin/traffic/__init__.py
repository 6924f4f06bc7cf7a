"""Admin API operations on client load and rate limits."""
