PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
CREATE TABLE `tenure_fence` (
    resource    TEXT    NOT NULL PRIMARY KEY,
    epoch       INTEGER NOT NULL CHECK (epoch > 0),
    holder      TEXT    NOT NULL,
    next_offset INTEGER CHECK (next_offset >= 0),
    sequence    INTEGER NOT NULL DEFAULT 0,
    displaced   INTEGER
) WITHOUT ROWID;
INSERT INTO tenure_fence VALUES('shop/Wm2Z7U3yRCy0iRiHppxAhQ/0',3685508491409408,'m-a4320e755b32e5c2',6,5,NULL);
CREATE TABLE `tenure_fence_leader_epoch` (
    resource     TEXT    NOT NULL PRIMARY KEY,
    next_offset  INTEGER NOT NULL,
    leader_epoch INTEGER
) WITHOUT ROWID;
INSERT INTO tenure_fence_leader_epoch VALUES('shop/Wm2Z7U3yRCy0iRiHppxAhQ/0',6,0);
CREATE TABLE tenure_dead_letter (
    group_name      text NOT NULL,
    id              text NOT NULL,
    topic           text NOT NULL,
    partition_index bigint NOT NULL,
    record_offset   bigint NOT NULL,
    timestamp_ms    bigint,
    record_key      blob,
    record_value    blob,
    headers         text NOT NULL,
    reason          text NOT NULL,
    rejected_at     text NOT NULL DEFAULT CURRENT_TIMESTAMP,
    PRIMARY KEY (group_name, id)
);
INSERT INTO tenure_dead_letter VALUES('shop','Wm2Z7U3yRCy0iRiHppxAhQ/0/1','orders',0,1,1799564689118,X'275c00ff',X'2d32','[["it''s €","2d32"]]','it''s a refund in €','2027-01-10 07:04:53');
INSERT INTO tenure_dead_letter VALUES('shop','Wm2Z7U3yRCy0iRiHppxAhQ/0/2','orders',0,2,1799564689118,X'275c00ff',X'275c00ff','[["it''s €","275c00ff"]]','cannot decode JSON: expected value at line 1 column 1','2027-01-10 07:04:53');
INSERT INTO tenure_dead_letter VALUES('shop','Wm2Z7U3yRCy0iRiHppxAhQ/0/3','orders',0,3,1799564689118,NULL,NULL,'[["it''s €",null]]','the record is a tombstone: accept it with Message<Option<T>>','2027-01-10 07:04:53');
INSERT INTO tenure_dead_letter VALUES('shop','Wm2Z7U3yRCy0iRiHppxAhQ/0/4','orders',0,4,1799564689118,X'275c00ff',X'2d35','[["it''s €","2d35"]]','it''s a refund in €','2027-01-10 07:04:53');
CREATE TABLE tenure_deferred (
    group_name      text NOT NULL,
    id              text NOT NULL,
    topic           text NOT NULL,
    partition_index bigint NOT NULL,
    record_offset   bigint NOT NULL,
    timestamp_ms    bigint,
    record_key      blob,
    record_value    blob,
    headers         text NOT NULL,
    reason          text NOT NULL,
    attempts bigint NOT NULL, has_failed boolean NOT NULL, due_ms bigint NOT NULL,
    PRIMARY KEY (group_name, id)
);
CREATE TABLE tenure_retried (group_name text NOT NULL, topic_id text NOT NULL, partition_index bigint NOT NULL, epoch bigint NOT NULL, first_offset bigint NOT NULL, last_offset bigint NOT NULL, record_count bigint NOT NULL, PRIMARY KEY (group_name, topic_id, partition_index, epoch));
CREATE TABLE bills (cents bigint);
INSERT INTO bills VALUES(1);
INSERT INTO bills VALUES(6);
CREATE INDEX tenure_deferred_due ON tenure_deferred (group_name, topic, partition_index, due_ms, record_offset);
COMMIT;
