"""The admin API: one table of operations, served on the console port with a session and on the S3 port with a signature."""
