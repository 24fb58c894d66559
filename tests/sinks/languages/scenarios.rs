//! The faults that both examples go through.

use tenure_harness::process::Process;
use tenure_harness::wait::TIMEOUT;
use tenure_model::TopicId;

use crate::languages::group::Group;

const COUNTS: &str = "SELECT count(*), count(DISTINCT payload) FROM received";
const HOLD: &str = "WHILE EXISTS (SELECT FROM hold) LOOP PERFORM pg_sleep(0.1); END LOOP;";
const FENCE: &str = "PERFORM public.tenure_fence_begin($1, $2);";

pub(crate) fn late_write(group: &Group) {
    let stale = suspend_during_write(group, &format!("{HOLD} {FENCE}"));

    stale.wait_for_line(|line| line.contains("fenced: given epoch"), TIMEOUT).unwrap();
    continues_alone(group, &stale);
}

pub(crate) fn suspended_with_the_lock(group: &Group) {
    let stale = suspend_during_write(group, &format!("{FENCE} {HOLD}"));
    continues_alone(group, &stale);
}

pub(crate) fn late_write_without_the_fence(group: &Group) {
    group.sql(
        "CREATE SCHEMA stale; \
         CREATE FUNCTION stale.tenure_fence_end(bigint) RETURNS void LANGUAGE sql AS $$ \
         UPDATE tenure_fence SET next_offset = $1 WHERE resource = current_setting('test.resource') $$",
    );
    let begin = format!("{HOLD} PERFORM set_config('test.resource', $1, true);");
    let stale = suspend_during_write(group, &begin);

    group.wait_for(&stale, "SELECT count(*) > count(DISTINCT payload) FROM received", "t");
}

pub(crate) fn offsets(group: &Group) {
    group.produce(0..100);
    group.set_kafka_offsets(40);
    group.sql("ALTER TABLE received ADD CONSTRAINT broken CHECK (false)");

    let mut first = group.start("first");
    first.wait_for_line(|line| line.contains("broken"), TIMEOUT).unwrap();
    group.wait_for_stored_offsets(&first, 40);
    first.kill();

    group.set_kafka_offsets(100);
    let second = group.start("second");
    second.wait_for_line(|line| line.contains("broken"), TIMEOUT).unwrap();
    group.sql("ALTER TABLE received DROP CONSTRAINT broken");
    group.wait_for_stored_offsets(&second, 100);
    assert_eq!(group.sql(COUNTS), "120|120");

    let resource = group.sql("SELECT min(resource) FROM tenure_fence");
    let id = TopicId::parse(resource.split('/').nth(1).unwrap()).unwrap();
    assert_eq!(resource, format!("{}/{id}/0", group.name));
}

/// Suspends a member until another has taken over its partitions and written its batch, and then resumes it.
///
/// `begin` replaces the member's `tenure_fence_begin`, so that the suspension falls at [`HOLD`].
fn suspend_during_write(group: &Group, begin: &str) -> Process {
    group.sql(&format!(
        "CREATE TABLE hold (); CREATE SCHEMA IF NOT EXISTS stale; \
         CREATE FUNCTION stale.tenure_fence_begin(text, bigint) RETURNS void LANGUAGE plpgsql \
         AS $$ BEGIN {begin} END $$"
    ));
    let stale = group.start("stale");
    group.produce(0..1000);
    group.wait_for_stored_offsets(&stale, 1000);

    group.sql("INSERT INTO hold DEFAULT VALUES");
    group.produce(1000..2000);
    let held = "SELECT count(*) FROM pg_stat_activity \
        WHERE datname = current_database() AND wait_event = 'PgSleep'";
    group.wait_for(&stale, held, "1");
    stale.pause();

    let successor = group.start("successor");
    group.wait_for_stored_offsets(&successor, 2000);
    assert_eq!(group.sql(COUNTS), "4000|4000");

    group.sql("DELETE FROM hold");
    stale.resume();
    stale
}

fn continues_alone(group: &Group, member: &Process) {
    group.produce(2000..3000);
    group.wait_for_stored_offsets(member, 3000);
    group.wait_for_kafka_offsets(3000);
    assert_eq!(group.sql(COUNTS), "6000|6000");
}
