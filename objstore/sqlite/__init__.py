"""SQLite files: safe opening, format migrations and space management."""
