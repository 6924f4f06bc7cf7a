"""Table and view metadata as JSON documents, with the rules of Iceberg's Java library. These modules do no I/O."""
