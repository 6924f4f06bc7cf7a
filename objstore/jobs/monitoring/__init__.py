"""The jobs that measure the store for the status, the metrics and the console."""
