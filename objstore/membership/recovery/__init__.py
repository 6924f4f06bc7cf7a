"""`cluster recover`: restores a majority after most replicas were lost for good."""
