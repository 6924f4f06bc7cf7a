"""The recovery of etcd from the mirrors, after it has lost its majority or was rolled back."""
