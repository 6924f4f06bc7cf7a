"""Administration commands for the users, policies and buckets of a running or stopped store."""
