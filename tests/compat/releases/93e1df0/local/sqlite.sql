PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
CREATE TABLE bills (cents bigint, content text);
INSERT INTO bills VALUES(1,'(0, Some(1799564974849), 1) None []');
CREATE TABLE `tenure_fence` (
    resource    TEXT    NOT NULL PRIMARY KEY,
    epoch       INTEGER NOT NULL CHECK (epoch > 0),
    holder      TEXT    NOT NULL,
    next_offset INTEGER CHECK (next_offset >= 0),
    sequence    INTEGER NOT NULL DEFAULT 0,
    displaced   INTEGER
) WITHOUT ROWID;
INSERT INTO tenure_fence VALUES('local:shop',1,'tenure-local-860e449d2a3ef77f',NULL,0,NULL);
INSERT INTO tenure_fence VALUES('shop/Z92Ti0jBRsalrTR-QKQ19Q/0',1,'tenure-local-860e449d2a3ef77f',1,2,NULL);
CREATE TABLE `tenure_fence_leader_epoch` (
    resource     TEXT    NOT NULL PRIMARY KEY,
    next_offset  INTEGER NOT NULL,
    leader_epoch INTEGER
) WITHOUT ROWID;
INSERT INTO tenure_fence_leader_epoch VALUES('shop/Z92Ti0jBRsalrTR-QKQ19Q/0',1,0);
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
CREATE TABLE tenure_retried (group_name text NOT NULL, topic_id text NOT NULL, partition_index bigint NOT NULL, epoch bigint NOT NULL, first_offset bigint NOT NULL, last_offset bigint NOT NULL, record_count bigint NOT NULL, PRIMARY KEY (group_name, topic_id, partition_index, epoch));
CREATE INDEX tenure_deferred_due ON tenure_deferred (group_name, topic, partition_index, due_ms, record_offset);
COMMIT;
