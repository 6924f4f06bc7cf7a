"""The sending side of bucket replication: a consumer of the change log, and one writer for each kind of destination."""
