//! Statements that release 28246fe exported. They remain valid for the fence table; the sink does not use them.

/// Configures a transaction: resource, epoch, statement timeout, idle timeout.
#[deprecated = "use `Fence` and `guard`"]
pub const BOUND: &str = "\
SELECT set_config('tenure.resource', $1, true), set_config('tenure.epoch', $2, true),
       set_config('statement_timeout', $3, true),
       set_config('idle_in_transaction_session_timeout', $4, true)";

/// Makes the commit of a transaction durable.
#[deprecated = "use `Fence` and `guard`"]
pub const DURABLE: &str = "\
SELECT set_config('synchronous_commit', 'on', true)
WHERE current_setting('synchronous_commit') = 'off'";

/// Registers an epoch: resource, epoch, holder.
#[deprecated = "use `Fence` and `guard`"]
pub const REGISTER: &str = "\
INSERT INTO tenure_fence AS fence (resource, epoch, holder) VALUES ($1, $2, $3)
ON CONFLICT (resource) DO UPDATE
    SET displaced = fence.epoch, epoch = excluded.epoch, holder = excluded.holder
    WHERE fence.epoch < excluded.epoch
RETURNING displaced";

/// Reads the fence of a resource.
#[deprecated = "use `Fence` and `guard`"]
pub const READ: &str = "\
SELECT epoch, holder, next_offset, sequence, displaced FROM tenure_fence WHERE resource = $1";

/// Reads and locks the fence of a resource.
#[deprecated = "use `Fence` and `guard`"]
pub const LOCK: &str = "\
SELECT epoch, holder, next_offset, sequence, displaced FROM tenure_fence WHERE resource = $1
FOR NO KEY UPDATE";

/// Sets the first offset: resource, epoch, offset.
#[deprecated = "use `Fence` and `guard`"]
pub const INITIALISE: &str = "\
UPDATE tenure_fence SET next_offset = $3
WHERE resource = $1 AND epoch = $2 AND next_offset IS NULL";

/// Moves the offset: resource, epoch, expected sequence, offset.
#[deprecated = "use `Fence` and `guard`"]
pub const MOVE: &str = "\
UPDATE tenure_fence SET next_offset = $4, sequence = sequence + 1
WHERE resource = $1 AND epoch = $2 AND sequence = $3
  AND current_setting('tenure.epoch', true) = $2::bigint::text";

/// Creates the trigger function of the table guard.
#[deprecated = "use `Fence` and `guard`"]
pub const GUARD_FUNCTION: &str = "\
CREATE OR REPLACE FUNCTION tenure_guard() RETURNS trigger LANGUAGE plpgsql AS $guard$
DECLARE
    given text := nullif(current_setting('tenure.epoch', true), '');
    named text := nullif(current_setting('tenure.resource', true), '');
    found bigint;
BEGIN
    IF given IS NULL OR named IS NULL THEN
        RAISE EXCEPTION 'write to % without an epoch', TG_TABLE_NAME USING ERRCODE = 'TN001';
    END IF;
    SELECT epoch INTO found FROM tenure_fence WHERE resource = named FOR NO KEY UPDATE;
    IF found IS DISTINCT FROM given::bigint THEN
        RAISE EXCEPTION 'fenced: given epoch %, current is %', given, found USING ERRCODE = 'TN002';
    END IF;
    RETURN NULL;
END
$guard$";

/// Adds the table guard to `tenure_data`.
#[deprecated = "use `Fence` and `guard`"]
pub const GUARD_TRIGGER: &str = "\
CREATE OR REPLACE TRIGGER tenure_guard
BEFORE INSERT OR UPDATE OR DELETE ON tenure_data
FOR EACH STATEMENT EXECUTE FUNCTION tenure_guard()";
