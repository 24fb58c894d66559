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
INSERT INTO tenure_fence VALUES('shop/d0kr5g2UTiWE_ZDQ2Jvi7A/0',3684666704918529,'m-1c1661f94057e9db',3,4,3684666704918528);
CREATE TABLE `tenure_fence_leader_epoch` (
    resource     TEXT    NOT NULL PRIMARY KEY,
    next_offset  INTEGER NOT NULL,
    leader_epoch INTEGER
) WITHOUT ROWID;
INSERT INTO tenure_fence_leader_epoch VALUES('shop/d0kr5g2UTiWE_ZDQ2Jvi7A/0',3,0);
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
INSERT INTO tenure_dead_letter VALUES('shop/skip','d0kr5g2UTiWE_ZDQ2Jvi7A/0/1','orders',0,1,1799153664578,NULL,X'32','[]','skipped by operator: test','2027-01-05 12:54:26');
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
