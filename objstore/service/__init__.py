"""The service layer: one async function for each S3 operation, combining catalog metadata with object data. See DESIGN.md."""

__all__: list[str] = []
