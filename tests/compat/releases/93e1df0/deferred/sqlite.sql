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
INSERT INTO tenure_fence VALUES('shop/nrMMHeAdRwKphXrGNgn-mA/0',3685508696086528,'m-814938094f771a2a',3,4,NULL);
CREATE TABLE `tenure_fence_leader_epoch` (
    resource     TEXT    NOT NULL PRIMARY KEY,
    next_offset  INTEGER NOT NULL,
    leader_epoch INTEGER
) WITHOUT ROWID;
INSERT INTO tenure_fence_leader_epoch VALUES('shop/nrMMHeAdRwKphXrGNgn-mA/0',3,0);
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
INSERT INTO tenure_deferred VALUES('shop','nrMMHeAdRwKphXrGNgn-mA/0/1','orders',0,1,1700000000000,X'275c00ff',X'2d32','[["it''s €","275c00ff"]]','it''s a refund in €: deferred: retry after 3600s',1,0,1799568393707);
INSERT INTO tenure_deferred VALUES('shop','nrMMHeAdRwKphXrGNgn-mA/0/2','orders',0,2,1700000000000,X'275c00ff',X'2d35','[["it''s €","275c00ff"]]','it''s a refund in €: deferred: retry after 3600s',1,0,1799568393709);
CREATE TABLE tenure_retried (group_name text NOT NULL, topic_id text NOT NULL, partition_index bigint NOT NULL, epoch bigint NOT NULL, first_offset bigint NOT NULL, last_offset bigint NOT NULL, record_count bigint NOT NULL, PRIMARY KEY (group_name, topic_id, partition_index, epoch));
CREATE TABLE bills (cents bigint, content text);
INSERT INTO bills VALUES(1,'(0, Some(1700000000000), 1) Some([39, 92, 0, 255]) [("it''s €", Some([39, 92, 0, 255]))]');
CREATE INDEX tenure_deferred_due ON tenure_deferred (group_name, topic, partition_index, due_ms, record_offset);
COMMIT;
