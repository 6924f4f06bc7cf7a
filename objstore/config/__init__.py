"""Settings: their definition, sources and validation."""
