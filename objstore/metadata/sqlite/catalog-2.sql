CREATE TABLE due (
	shard INTEGER NOT NULL, 
	"key" BLOB NOT NULL, 
	kind INTEGER NOT NULL, 
	id TEXT NOT NULL, 
	lane INTEGER NOT NULL, 
	at INTEGER NOT NULL, 
	sequence INTEGER NOT NULL, 
	position BLOB NOT NULL, 
	PRIMARY KEY (shard, "key", kind, id)
)
 WITHOUT ROWID,
 STRICT;
CREATE INDEX due_by_time ON due (lane, shard, at, sequence);
CREATE TABLE settings (
	shard INTEGER NOT NULL, 
	record BLOB NOT NULL, 
	PRIMARY KEY (shard)
)
 STRICT;
