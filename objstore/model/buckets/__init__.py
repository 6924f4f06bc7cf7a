"""The stored configurations of a bucket."""
