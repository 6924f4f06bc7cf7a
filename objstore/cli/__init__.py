"""The command line, `objstore-node`. Nothing is re-exported, so each command loads only what it uses."""
