CREATE TABLE IF NOT EXISTS replica_log (
	partition INTEGER NOT NULL, 
	entry INTEGER NOT NULL, 
	epoch INTEGER NOT NULL, 
	kind INTEGER NOT NULL, 
	payload BLOB NOT NULL, 
	PRIMARY KEY (partition, entry)
)
 WITHOUT ROWID,
 STRICT;
CREATE TABLE IF NOT EXISTS replicas (
	partition INTEGER NOT NULL, 
	epoch INTEGER NOT NULL, 
	leader TEXT NOT NULL, 
	committed INTEGER NOT NULL, 
	compacted_index INTEGER NOT NULL, 
	compacted_epoch INTEGER NOT NULL, 
	membership BLOB NOT NULL, 
	PRIMARY KEY (partition)
)
 WITHOUT ROWID,
 STRICT;
