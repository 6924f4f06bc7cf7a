"""The catalog and the control store in a backup: how they are copied, exported and stored incrementally."""
