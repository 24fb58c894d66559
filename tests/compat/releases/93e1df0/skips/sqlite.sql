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
INSERT INTO tenure_fence VALUES('shop/OZ_G1BInQV6TpebX20QmKA/0',3685509375197185,'m-39cf65550fbc6700',3,4,3685509375197184);
CREATE TABLE `tenure_fence_leader_epoch` (
    resource     TEXT    NOT NULL PRIMARY KEY,
    next_offset  INTEGER NOT NULL,
    leader_epoch INTEGER
) WITHOUT ROWID;
INSERT INTO tenure_fence_leader_epoch VALUES('shop/OZ_G1BInQV6TpebX20QmKA/0',3,0);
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
INSERT INTO tenure_dead_letter VALUES('shop/skip','OZ_G1BInQV6TpebX20QmKA/0/1','orders',0,1,1799565124878,NULL,X'32','[]','skipped by operator: test','2027-01-10 07:12:06');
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
CREATE TABLE bills (cents bigint, content text);
CREATE INDEX tenure_deferred_due ON tenure_deferred (group_name, topic, partition_index, due_ms, record_offset);
COMMIT;
