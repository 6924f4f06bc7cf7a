"""The S3 API layer, in plain ASGI. `pipeline` is the application; DESIGN.md describes its steps."""

__all__: list[str] = []
