"""The small parsers and formatters that many operations share."""
