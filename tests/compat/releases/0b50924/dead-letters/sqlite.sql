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
INSERT INTO tenure_fence VALUES('shop/pvnM4qMrT5u-QM7hYkgbTw/0',3683515938936832,'m-b06c13b13350a629',6,5,NULL);
CREATE TABLE `tenure_fence_leader_epoch` (
    resource     TEXT    NOT NULL PRIMARY KEY,
    next_offset  INTEGER NOT NULL,
    leader_epoch INTEGER
) WITHOUT ROWID;
INSERT INTO tenure_fence_leader_epoch VALUES('shop/pvnM4qMrT5u-QM7hYkgbTw/0',6,0);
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
INSERT INTO tenure_dead_letter VALUES('shop','pvnM4qMrT5u-QM7hYkgbTw/0/1','orders',0,1,1798591742382,X'275c00ff',X'2d32','[["it''s €","2d32"]]','it''s a refund in €','2026-12-30 00:49:27');
INSERT INTO tenure_dead_letter VALUES('shop','pvnM4qMrT5u-QM7hYkgbTw/0/2','orders',0,2,1798591742382,X'275c00ff',X'275c00ff','[["it''s €","275c00ff"]]','cannot decode JSON: expected value at line 1 column 1','2026-12-30 00:49:27');
INSERT INTO tenure_dead_letter VALUES('shop','pvnM4qMrT5u-QM7hYkgbTw/0/3','orders',0,3,1798591742382,NULL,NULL,'[["it''s €",null]]','the record is a tombstone: accept it with Message<Option<T>>','2026-12-30 00:49:27');
INSERT INTO tenure_dead_letter VALUES('shop','pvnM4qMrT5u-QM7hYkgbTw/0/4','orders',0,4,1798591742382,X'275c00ff',X'2d35','[["it''s €","2d35"]]','it''s a refund in €','2026-12-30 00:49:27');
CREATE TABLE bills (cents bigint);
INSERT INTO bills VALUES(1);
INSERT INTO bills VALUES(6);
COMMIT;
