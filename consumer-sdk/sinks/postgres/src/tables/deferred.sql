-- Records that wait for a retry. `attempts` is 0 for a dead letter that an operator has made due.
CREATE TABLE IF NOT EXISTS tenure_deferred (
    group_name      text NOT NULL,
    id              text NOT NULL,
    topic           text NOT NULL,
    partition_index bigint NOT NULL,
    record_offset   bigint NOT NULL,
    timestamp_ms    bigint,
    record_key      bytea,
    record_value    bytea,
    headers         text NOT NULL,
    reason          text NOT NULL,
    attempts        bigint NOT NULL,
    has_failed      boolean NOT NULL,
    due_ms          bigint NOT NULL,
    PRIMARY KEY (group_name, id)
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 10000);

CREATE INDEX IF NOT EXISTS tenure_deferred_due ON tenure_deferred (group_name, topic, partition_index, due_ms, record_offset);

-- Roles that retry dead letters need this table too.
DO $$
DECLARE
    writer regrole;
BEGIN
    FOR writer IN SELECT grantee FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
        WHERE oid = to_regclass('tenure_dead_letter') AND privilege_type = 'DELETE' AND grantee <> 0
    LOOP
        EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON tenure_deferred TO %s', writer);
    END LOOP;
END $$;
