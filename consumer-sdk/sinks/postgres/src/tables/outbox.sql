-- The topics that each group publishes to, and the size of their largest record. A service fills this when it starts.
CREATE TABLE IF NOT EXISTS tenure_outbox_topic (
    group_name     text NOT NULL,
    topic          text NOT NULL,
    bytes_max      int  NOT NULL,
    claimed_id_max bigint,
    PRIMARY KEY (group_name, topic)
);

-- Records that wait for the relay. A cached identity would break their order. The free space lets the relay set `batch`
-- without touching an index.
CREATE TABLE IF NOT EXISTS tenure_outbox (
    group_name    text NOT NULL,
    topic         text NOT NULL,
    id            bigint GENERATED ALWAYS AS IDENTITY (CACHE 1),
    record_key    bytea,
    record_value  bytea,
    header_names  text[] NOT NULL,
    header_values bytea[] NOT NULL,
    published_at  timestamptz NOT NULL DEFAULT clock_timestamp(),
    batch         bigint,
    error         text,
    PRIMARY KEY (group_name, topic, id)
) WITH (fillfactor = 45, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 10000, vacuum_truncate = false);

CREATE INDEX IF NOT EXISTS tenure_outbox_refused ON tenure_outbox (group_name, topic, id) WHERE error IS NOT NULL;
