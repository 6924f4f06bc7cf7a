CREATE TABLE snapshot_entries (
	shard INTEGER NOT NULL, 
	"key" BLOB NOT NULL, 
	snapshot INTEGER NOT NULL, 
	sequence INTEGER NOT NULL, 
	version_id TEXT NOT NULL, 
	last_modified INTEGER NOT NULL, 
	size INTEGER NOT NULL, 
	etag TEXT NOT NULL, 
	storage_class TEXT NOT NULL, 
	checksum_algorithm TEXT, 
	checksum_type TEXT, 
	owner TEXT NOT NULL, 
	retired_id TEXT NOT NULL, 
	record BLOB NOT NULL, 
	PRIMARY KEY (shard, "key", snapshot)
)
 WITHOUT ROWID,
 STRICT;
CREATE INDEX entries_by_snapshot ON snapshot_entries (shard, snapshot);
CREATE TABLE snapshots (
	shard INTEGER NOT NULL, 
	id INTEGER NOT NULL, 
	cut INTEGER NOT NULL, 
	state INTEGER NOT NULL, 
	name TEXT NOT NULL, 
	objects INTEGER NOT NULL, 
	size_bytes INTEGER, 
	retained_bytes INTEGER NOT NULL, 
	record BLOB NOT NULL, 
	PRIMARY KEY (shard, id)
)
 WITHOUT ROWID,
 STRICT;
