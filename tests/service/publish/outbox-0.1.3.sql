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

-- Publishes a record if the caller's transaction commits. A NULL value is a tombstone.
CREATE OR REPLACE FUNCTION tenure_publish(
    group_name text, topic text, key bytea, value bytea, header_names text[] DEFAULT '{}', header_values bytea[] DEFAULT '{}'
) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    -- Includes an upper bound of Kafka's framing.
    size bigint := 100 + coalesce(length(key), 0) + coalesce(length(value), 0);
    size_max int;
    -- A service that buffers its records must not let this one overtake them.
    ignored text := set_config('tenure.has_published', 'on', true);
BEGIN
    IF header_names IS NULL OR array_position(header_names, NULL) IS NOT NULL
        OR cardinality(header_names) IS DISTINCT FROM cardinality(header_values)
    THEN
        RAISE EXCEPTION 'each header needs one name and one value' USING ERRCODE = 'invalid_parameter_value';
    ELSIF cardinality(header_names) > 0 THEN
        SELECT size + sum(10 + octet_length(name) + coalesce(length(bytes), 0)) INTO size
        FROM unnest(header_names, header_values) AS header (name, bytes);
    END IF;

    INSERT INTO tenure_outbox (group_name, topic, record_key, record_value, header_names, header_values)
    SELECT $1, $2, $3, $4, $5, $6 FROM tenure_outbox_topic t WHERE t.group_name = $1 AND t.topic = $2 AND size <= t.bytes_max;
    IF FOUND THEN RETURN; END IF;

    SELECT t.bytes_max INTO size_max FROM tenure_outbox_topic t WHERE t.group_name = $1 AND t.topic = $2;
    IF FOUND THEN
        RAISE EXCEPTION 'the record needs % bytes, and topic % takes at most %', size, topic, size_max
            USING ERRCODE = 'string_data_right_truncation';
    END IF;
    RAISE EXCEPTION 'group % does not publish to topic %: declare it with `publishes`, and start the service once', group_name, topic
        USING ERRCODE = 'undefined_object';
END $$;

-- The same for a text key, a JSON value and an object of text headers.
CREATE OR REPLACE FUNCTION tenure_publish_json(group_name text, topic text, key text, value jsonb, headers jsonb DEFAULT '{}')
RETURNS void LANGUAGE sql AS $$
    SELECT tenure_publish($1, $2, convert_to($3, 'UTF8'), convert_to($4::text, 'UTF8'),
        coalesce(array_agg(h.key), '{}'), coalesce(array_agg(convert_to(h.value, 'UTF8')), '{}'))
    FROM jsonb_each_text($5) AS h
$$;
