"""Browser form uploads (POST Object)."""
