"""The catalog files of one node: which of them serves a partition, and which are offline, damaged or low on space."""
