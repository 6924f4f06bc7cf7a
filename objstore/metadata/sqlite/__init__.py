"""SQLite storage of one catalog file, shared by the replicated and the unreplicated catalog."""
