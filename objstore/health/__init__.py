"""What a store reports about itself: its problems, and the losses that it survives. Standalone servers use it too."""
