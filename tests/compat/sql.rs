//! The PostgreSQL tables and functions of the last release still exist, and calls written against it still resolve.

use tenure_sink_postgres::{sql, tables};

use crate::baseline;
use crate::release::{LAST, Release, WITH_NAMED_OUTBOX};
use crate::sinks::Store;

const INVENTORY: &str = "\
    SELECT concat_ws(' ', table_name, column_name, udt_name) FROM information_schema.columns \
    WHERE table_schema = 'public' AND table_name LIKE 'tenure%' \
    UNION ALL SELECT concat_ws(' ', proname, pg_get_function_arguments(oid), pg_get_function_result(oid)) FROM pg_proc \
    WHERE proname LIKE 'tenure%'";

const CALLS: [&str; 11] = [
    "tenure_publish('shop', 'invoices', 'k', '1')",
    "tenure_publish('shop', 'invoices', NULL, NULL, ARRAY['a'], ARRAY['b'::bytea])",
    "tenure_publish(group_name => 'shop', topic => 'invoices', key => 'k', value => '1')",
    "tenure_publish_json('shop', 'invoices', 'k', '1')",
    "tenure_publish_json('shop', 'invoices', NULL, NULL)",
    "tenure_publish_json('shop', 'invoices', 'k', jsonb_build_object('a', 1), '{\"a\": \"b\"}')",
    "tenure_publish_json('shop', 'invoices', 'k', '1', jsonb_build_object('a', 'b'))",
    "tenure_publish_json('shop', 'invoices', value => to_jsonb(1), key => 'k', headers => '{}')",
    "tenure_publish_json_text('shop', 'invoices', 'k', '{\"b\": 1,  \"a\": 2}')",
    "tenure_publish_json_text('shop', 'invoices', NULL, NULL, '{\"b\": \"1\", \"a\": \"2\"}')",
    "tenure_publish_json_text(group_name => 'shop', topic => 'invoices', key => 'k', value => to_json(1), headers => '{}')",
];

/// Each begins a transaction on the resource `@`.
const FENCED_BEGINS: [&str; 2] = [
    "SELECT tenure_fence_start('@', '1', '0', '7', '1000', '60000', true, true); CALL tenure_fence_deallocate()",
    "SELECT tenure_fence_begin_many('{@}', '{1}', '{1}', '{8}', NULL); CALL tenure_fence_protect()",
];

/// Fails unless the commit guard is set up.
const GUARDED_COMMIT: &str = "SET CONSTRAINTS ALL IMMEDIATE; CLOSE tenure_transaction; COMMIT";

#[test]
fn released_tables_and_functions_exist() {
    let Some(current) = Store::empty("postgres") else { return };
    install(&current);
    let current = current.column(INVENTORY);

    let mut missing = recorded(LAST, "retried").column(INVENTORY);
    for released in ["tenure_retried ", "tenure_publish_json "] {
        assert!(missing.iter().any(|line| line.starts_with(released)), "{missing:?}");
    }
    missing.retain(|line| !current.contains(line));

    let names = missing.iter().map(|line| line.split(' ').next().unwrap());
    baseline::assert_intended("sql", &Vec::from_iter(names));
}

#[test]
fn released_calls_publish_before_and_after_the_current_scripts_have_run() {
    let Some(_) = Store::empty("postgres") else { return };
    let store = recorded(LAST, "deferred");
    store.column("DELETE FROM tenure_outbox");
    let publish = || CALLS.iter().for_each(|call| drop(store.column(&format!("SELECT {call}"))));

    publish();
    install(&store);
    publish();

    let rows = "SELECT record_key, record_value, header_names, header_values FROM tenure_outbox ORDER BY id";
    let rows = store.column(rows);
    assert_eq!(rows[..CALLS.len()], rows[CALLS.len()..]);
}

#[test]
fn current_scripts_keep_the_name_of_an_outbox_and_released_calls_change_it() {
    let Some(_) = Store::empty("postgres") else { return };

    for &release in WITH_NAMED_OUTBOX {
        let store = recorded(release, "retried");
        let name = || store.column("SELECT coalesce(outbox_name, 'none') FROM tenure_outbox_topic");
        install(&store);
        assert_eq!(name(), ["eu"], "{release:?}");

        // An outbox is renamed only while it is empty.
        store.column("DELETE FROM tenure_outbox");
        for (arguments, expected) in [
            ("'shop', 'invoices', 'us'", "us"),
            ("'shop', 'invoices', NULL, 'tenure_fence'", "none"),
            (
                "group_name => 'shop', topic => 'invoices', new_name => 'eu', fence_table => 'tenure_fence'",
                "eu",
            ),
        ] {
            store.column(&format!("SELECT tenure_outbox_rename({arguments})"));
            assert_eq!(name(), [expected], "{release:?}");
        }
    }
}

#[test]
fn released_procedures_move_the_fence_before_and_after_the_current_scripts_have_run() {
    let Some(_) = Store::empty("postgres") else { return };
    let store = recorded(LAST, "deferred");
    let write = |resource: &str| {
        store.column(&format!("SELECT tenure_fence_take('{resource}', 'ann')"));
        for call in FENCED_BEGINS.map(|call| call.replace('@', resource)) {
            store.column(&format!("BEGIN; {call}; {GUARDED_COMMIT}"));
        }
        store.column(&format!("SELECT next_offset FROM tenure_fence WHERE resource = '{resource}'"))
    };

    assert_eq!(write("before"), ["8"]);
    install(&store);
    assert_eq!(write("after"), ["8"]);
}

/// The database that `forwarding` has recorded in `directory`.
fn recorded(release: Release, directory: &str) -> Store {
    let store = Store::empty("postgres").unwrap();
    store.load(&std::fs::read_to_string(release.file(directory).join("postgres.sql")).unwrap());
    store
}

fn install(store: &Store) {
    let fence = sql::schema("tenure_fence");
    store.column(
        &[&*fence, tables::DEAD_LETTERS, tables::DEFERRED, tables::SCHEMA, tables::OUTBOX]
            .join(";\n"),
    );
}
