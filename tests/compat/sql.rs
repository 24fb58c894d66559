//! The PostgreSQL tables and functions of a release still exist, and calls written against it still resolve.

use tenure_sink_postgres::{sql, tables};

use crate::release::{Release, WITH_OUTBOX};
use crate::sinks::Store;

const INVENTORY: &str = "\
    SELECT concat_ws(' ', table_name, column_name, udt_name) FROM information_schema.columns \
    WHERE table_schema = 'public' AND table_name LIKE 'tenure%' \
    UNION ALL SELECT concat_ws(' ', proname, pg_get_function_arguments(oid), pg_get_function_result(oid)) FROM pg_proc \
    WHERE proname LIKE 'tenure%'";

const CALLS: [&str; 8] = [
    "tenure_publish('shop', 'invoices', 'k', '1')",
    "tenure_publish('shop', 'invoices', NULL, NULL, ARRAY['a'], ARRAY['b'::bytea])",
    "tenure_publish(group_name => 'shop', topic => 'invoices', key => 'k', value => '1')",
    "tenure_publish_json('shop', 'invoices', 'k', '1')",
    "tenure_publish_json('shop', 'invoices', NULL, NULL)",
    "tenure_publish_json('shop', 'invoices', 'k', jsonb_build_object('a', 1), '{\"a\": \"b\"}')",
    "tenure_publish_json('shop', 'invoices', 'k', '1', jsonb_build_object('a', 'b'))",
    "tenure_publish_json('shop', 'invoices', value => to_jsonb(1), key => 'k', headers => '{}')",
];

#[test]
fn released_tables_and_functions_exist() {
    let Some(current) = Store::empty("postgres") else { return };
    install(&current);
    let current = current.column(INVENTORY);

    for release in WITH_OUTBOX {
        let mut missing = recorded(release).column(INVENTORY);
        assert!(missing.iter().any(|line| line.starts_with("tenure_publish_json ")), "{missing:?}");
        missing.retain(|line| !current.contains(line));
        assert_eq!(missing, [""; 0], "{release:?}");
    }
}

#[test]
fn released_calls_publish_before_and_after_the_current_scripts_have_run() {
    let Some(_) = Store::empty("postgres") else { return };

    for release in WITH_OUTBOX {
        let store = recorded(release);
        store.column("DELETE FROM tenure_outbox");
        let publish =
            || CALLS.iter().for_each(|call| drop(store.column(&format!("SELECT {call}"))));

        publish();
        install(&store);
        publish();

        let rows = "SELECT record_key, record_value, header_names, header_values FROM tenure_outbox ORDER BY id";
        let rows = store.column(rows);
        assert_eq!(rows[..CALLS.len()], rows[CALLS.len()..], "{release:?}");
    }
}

fn recorded(release: Release) -> Store {
    let store = Store::empty("postgres").unwrap();
    store.load(&std::fs::read_to_string(release.file("deferred/postgres.sql")).unwrap());
    store
}

fn install(store: &Store) {
    let fence = sql::schema("tenure_fence");
    store.column(&[&*fence, tables::DEAD_LETTERS, tables::DEFERRED, tables::OUTBOX].join(";\n"));
}
