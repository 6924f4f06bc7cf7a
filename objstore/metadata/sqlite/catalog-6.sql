CREATE TRIGGER objects_deleted AFTER DELETE ON objects WHEN old.record>=x'ffff'
BEGIN DELETE FROM log WHERE partition=CAST(substr(old.record,3,16) AS INTEGER); END;
CREATE TRIGGER objects_updated AFTER UPDATE OF record ON objects WHEN old.record>=x'ffff' AND substr(new.record,1,18)!=substr(old.record,1,18)
BEGIN DELETE FROM log WHERE partition=CAST(substr(old.record,3,16) AS INTEGER); END;
CREATE TRIGGER versions_deleted AFTER DELETE ON versions WHEN old.record>=x'ffff'
BEGIN DELETE FROM log WHERE partition=CAST(substr(old.record,3,16) AS INTEGER); END;
CREATE TRIGGER versions_updated AFTER UPDATE OF record ON versions WHEN old.record>=x'ffff' AND substr(new.record,1,18)!=substr(old.record,1,18)
BEGIN DELETE FROM log WHERE partition=CAST(substr(old.record,3,16) AS INTEGER); END;
CREATE TRIGGER uploads_deleted AFTER DELETE ON uploads WHEN old.record>=x'ffff'
BEGIN DELETE FROM log WHERE partition=CAST(substr(old.record,3,16) AS INTEGER); END;
CREATE TRIGGER uploads_updated AFTER UPDATE OF record ON uploads WHEN old.record>=x'ffff' AND substr(new.record,1,18)!=substr(old.record,1,18)
BEGIN DELETE FROM log WHERE partition=CAST(substr(old.record,3,16) AS INTEGER); END;
CREATE TRIGGER tombstones_deleted AFTER DELETE ON tombstones WHEN old.record>=x'ffff'
BEGIN DELETE FROM log WHERE partition=CAST(substr(old.record,3,16) AS INTEGER); END;
CREATE TRIGGER tombstones_updated AFTER UPDATE OF record ON tombstones WHEN old.record>=x'ffff' AND substr(new.record,1,18)!=substr(old.record,1,18)
BEGIN DELETE FROM log WHERE partition=CAST(substr(old.record,3,16) AS INTEGER); END;
CREATE TRIGGER snapshot_entries_deleted AFTER DELETE ON snapshot_entries WHEN old.record>=x'ffff'
BEGIN DELETE FROM log WHERE partition=CAST(substr(old.record,3,16) AS INTEGER); END;
CREATE TRIGGER snapshot_entries_updated AFTER UPDATE OF record ON snapshot_entries WHEN old.record>=x'ffff' AND substr(new.record,1,18)!=substr(old.record,1,18)
BEGIN DELETE FROM log WHERE partition=CAST(substr(old.record,3,16) AS INTEGER); END;
CREATE TRIGGER changes_deleted AFTER DELETE ON changes WHEN old.record>=x'ffff'
BEGIN DELETE FROM log WHERE partition=CAST(substr(old.record,3,16) AS INTEGER); END;
CREATE TRIGGER changes_updated AFTER UPDATE OF record ON changes WHEN old.record>=x'ffff' AND substr(new.record,1,18)!=substr(old.record,1,18)
BEGIN DELETE FROM log WHERE partition=CAST(substr(old.record,3,16) AS INTEGER); END;
CREATE TRIGGER finished_deleted AFTER DELETE ON finished WHEN old.record>=x'ffff'
BEGIN DELETE FROM log WHERE partition=CAST(substr(old.record,3,16) AS INTEGER); END;
CREATE TRIGGER finished_updated AFTER UPDATE OF record ON finished WHEN old.record>=x'ffff' AND substr(new.record,1,18)!=substr(old.record,1,18)
BEGIN DELETE FROM log WHERE partition=CAST(substr(old.record,3,16) AS INTEGER); END;
