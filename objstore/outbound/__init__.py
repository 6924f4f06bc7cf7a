"""Clients for other servers: HTTP sessions and the S3 client. aiohttp is imported when the first session is created."""
