"""Test clients that expose the details of requests and responses."""
