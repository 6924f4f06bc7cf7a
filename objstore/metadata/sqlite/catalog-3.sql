CREATE TABLE change_logs (
	shard INTEGER NOT NULL, 
	record BLOB NOT NULL, 
	PRIMARY KEY (shard)
)
 STRICT;
CREATE TABLE changes (
	shard INTEGER NOT NULL, 
	number INTEGER NOT NULL, 
	at INTEGER NOT NULL, 
	total_bytes INTEGER NOT NULL, 
	record BLOB NOT NULL, 
	PRIMARY KEY (shard, number)
)
 WITHOUT ROWID,
 STRICT;
