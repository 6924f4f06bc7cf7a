"""`cluster recover`: restores a majority after most replicas were permanently lost."""
