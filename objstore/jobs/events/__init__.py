"""The job that reads the change logs, and the delivery of bucket notifications."""
