"""The changes that the bucket registry makes in the catalog partitions of a bucket."""
