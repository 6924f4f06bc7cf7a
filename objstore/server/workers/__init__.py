"""Worker processes, which serve S3 next to the main process."""
