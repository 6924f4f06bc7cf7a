CREATE TABLE tombstones (
	shard INTEGER NOT NULL, 
	"key" BLOB NOT NULL, 
	version_id TEXT NOT NULL, 
	check_at INTEGER NOT NULL, 
	record BLOB NOT NULL, 
	PRIMARY KEY (shard, "key", version_id)
)
 WITHOUT ROWID,
 STRICT;
CREATE INDEX tombstones_by_time ON tombstones (shard, check_at);
