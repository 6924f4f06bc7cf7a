"""The objects that the server writes for a bucket: access logs and inventory reports."""
