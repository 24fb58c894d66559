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

-- Whether the topic is compacted, and the name that separates this outbox from those of other databases.
ALTER TABLE tenure_outbox_topic
    ADD COLUMN IF NOT EXISTS needs_key boolean NOT NULL DEFAULT false,
    ADD COLUMN IF NOT EXISTS outbox_name text;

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
    SELECT $1, $2, $3, $4, $5, $6 FROM tenure_outbox_topic t
    WHERE t.group_name = $1 AND t.topic = $2 AND size <= t.bytes_max AND (key IS NOT NULL OR NOT t.needs_key);
    IF FOUND THEN RETURN; END IF;

    SELECT t.bytes_max INTO size_max FROM tenure_outbox_topic t WHERE t.group_name = $1 AND t.topic = $2;
    IF size > size_max THEN
        RAISE EXCEPTION 'the record needs % bytes, and topic % takes at most %', size, topic, size_max
            USING ERRCODE = 'string_data_right_truncation';
    ELSIF FOUND AND key IS NULL THEN
        RAISE EXCEPTION 'the record has no key, and topic % is compacted', topic USING ERRCODE = 'not_null_violation';
    ELSIF FOUND THEN
        RAISE EXCEPTION 'the limits of topic % have just changed: try again', topic USING ERRCODE = 'serialization_failure';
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

-- The same, but sends the JSON and the headers as they are written, whereas jsonb sorts the members of an object. An
-- overload would change the type that the server infers for a parameter of tenure_publish_json.
CREATE OR REPLACE FUNCTION tenure_publish_json_text(group_name text, topic text, key text, value json, headers json DEFAULT '{}')
RETURNS void LANGUAGE sql AS $$
    SELECT tenure_publish($1, $2, convert_to($3, 'UTF8'), convert_to($4::text, 'UTF8'),
        coalesce(array_agg(h.key ORDER BY h.ordinality), '{}'),
        coalesce(array_agg(convert_to(h.value, 'UTF8') ORDER BY h.ordinality), '{}'))
    FROM json_each_text($5) WITH ORDINALITY AS h
$$;

-- Gives the outbox of a group and topic its own transactional ID and group in Kafka. NULL removes the name.
CREATE OR REPLACE FUNCTION tenure_outbox_rename(group_name text, topic text, new_name text, fence_table text DEFAULT 'tenure_fence')
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    relay text := concat('outbox/', group_name, '/', topic);
BEGIN
    IF new_name !~ '^[A-Za-z0-9_-]{1,64}$' THEN
        RAISE EXCEPTION 'the name of an outbox has 1 to 64 letters, digits, _ and -' USING ERRCODE = 'invalid_parameter_value';
    END IF;

    -- A relay takes this lock to start, and to claim rows.
    PERFORM pg_advisory_xact_lock(hashtextextended(relname || '/' || relay, 0)) FROM pg_class WHERE oid = fence_table::regclass;

    -- The service sets the size limit when it starts.
    INSERT INTO tenure_outbox_topic (group_name, topic, bytes_max, outbox_name) VALUES ($1, $2, 0, $3)
    ON CONFLICT ON CONSTRAINT tenure_outbox_topic_pkey DO UPDATE SET outbox_name = excluded.outbox_name;

    IF EXISTS (SELECT FROM tenure_outbox o WHERE o.group_name = $1 AND o.topic = $2) THEN
        RAISE EXCEPTION 'rows of % are pending: let the service send them, or delete them if this database is a copy', relay
            USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;

    -- A running relay loses its epoch, and reads the name with the next. Kafka has no batch under a new name.
    EXECUTE format(
        'UPDATE %s SET displaced = epoch, epoch = epoch + 1, holder = ''released'', '
        'next_offset = CASE WHEN $2 IS NULL THEN next_offset END WHERE resource = $1', fence_table::regclass
    ) USING relay, new_name;
END $$;

-- The functions find the tables whatever the caller's search_path is.
DO $$
DECLARE
    home regnamespace := (SELECT relnamespace FROM pg_class WHERE oid = 'tenure_outbox'::regclass);
    routine regprocedure;
BEGIN
    FOR routine IN SELECT oid FROM pg_proc WHERE pronamespace = home AND oid IN (
        to_regprocedure('tenure_publish(text, text, bytea, bytea, text[], bytea[])'),
        to_regprocedure('tenure_publish_json(text, text, text, jsonb, jsonb)'),
        to_regprocedure('tenure_publish_json_text(text, text, text, json, json)'),
        to_regprocedure('tenure_outbox_rename(text, text, text, text)')
    ) LOOP
        EXECUTE format('ALTER FUNCTION %s SET search_path = %s, pg_temp', routine, home);
    END LOOP;
END $$;
