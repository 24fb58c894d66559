-- The offsets of the deferred records that each grant has handled, for `tenure replay`.
CREATE TABLE IF NOT EXISTS tenure_retried (
    group_name      text NOT NULL,
    topic_id        text NOT NULL,
    partition_index bigint NOT NULL,
    epoch           bigint NOT NULL,
    first_offset    bigint NOT NULL,
    last_offset     bigint NOT NULL,
    record_count    bigint NOT NULL,
    PRIMARY KEY (group_name, topic_id, partition_index, epoch)
);

-- Roles that handle deferred records need this table too.
DO $$
DECLARE
    writer regrole;
BEGIN
    FOR writer IN SELECT grantee FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
        WHERE oid = to_regclass('tenure_deferred') AND privilege_type = 'DELETE' AND grantee <> 0
    LOOP
        EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON tenure_retried TO %s', writer);
    END LOOP;
END $$;
