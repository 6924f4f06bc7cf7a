"""The storage of bucket configurations, and their propagation to the catalog."""
