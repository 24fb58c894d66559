//! Inserts the records of a shared tokio-postgres transaction together, which costs a tenth of inserting each at once.
//!
//! A buffer would publish what a savepoint has rolled back, and would let the records of a trigger overtake it. A
//! transaction in which either is possible therefore fails, and the service inserts at once from then on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tenure_sdk::sink::SinkError;
use tenure_sink_postgres::PgTransaction;
use tenure_sink_postgres::queued::Pipeline;

use super::Outbox;
use super::limits::Limits;
use super::record::OutputRecord;

/// A larger buffer is inserted before the commit.
const BYTES_MAX: usize = 1024 * 1024;

/// Statements that begin otherwise may roll back to a savepoint.
const PLAIN: [&str; 7] = ["INSERT", "UPDATE", "DELETE", "SELECT", "WITH", "MERGE", "SET"];

/// Inserts nothing if `tenure_publish` has run in the transaction. Each record has a range of the header arrays.
const INSERT: &str = "\
    INSERT INTO tenure_outbox (group_name, topic, record_key, record_value, header_names, header_values) \
    SELECT $1, topic, key, value, ($7::text[])[first:last], ($8::bytea[])[first:last] \
    FROM unnest($2::text[], $3::bytea[], $4::bytea[], $5::int[], $6::int[]) AS record (topic, key, value, first, last) \
    WHERE current_setting('tenure.has_published', true) IS DISTINCT FROM 'on'";

#[derive(Default)]
pub(crate) struct Buffer {
    /// Set by the first record.
    outbox: Option<Arc<Outbox>>,
    records: Vec<OutputRecord>,
    size_bytes: usize,
    is_unsafe: AtomicBool,
}

impl Buffer {
    /// Returns the record if it must be inserted at once.
    pub(crate) async fn push(
        &mut self,
        pipeline: &Pipeline,
        outbox: &Arc<Outbox>,
        record: OutputRecord,
    ) -> Result<Option<OutputRecord>, SinkError> {
        // The database decides on a record that the topic may refuse, and on a name that its encoding may lack.
        let size_bytes = size_bytes(&record);
        let fits = |limits: Limits| {
            size_bytes <= limits.bytes_max as usize && (record.key.is_some() || !limits.needs_key)
        };
        let is_valid = outbox.limits(&record.topic).is_some_and(fits)
            && record
                .headers
                .iter()
                .all(|(name, _)| name.bytes().all(|byte| (1..128).contains(&byte)));
        if !is_valid || (self.outbox.is_none() && outbox.inserts_at_once.load(Ordering::Relaxed)) {
            return Ok(Some(record));
        }

        self.outbox.get_or_insert_with(|| Arc::clone(outbox));
        self.records.push(record);
        self.size_bytes += size_bytes;
        if self.size_bytes > BYTES_MAX {
            self.flush(pipeline.flushed().await?).await?;
        }
        Ok(None)
    }

    /// The handler runs `statement`, or with `None` has access to the connection.
    pub(crate) fn note_statement(&self, statement: Option<&str>) {
        let is_plain = |word: &str| PLAIN.iter().any(|plain| word.eq_ignore_ascii_case(plain));
        if self.outbox.is_some()
            && !statement.and_then(|text| text.split_whitespace().next()).is_some_and(is_plain)
        {
            self.is_unsafe.store(true, Ordering::Relaxed);
        }
    }

    /// Must succeed before the commit.
    pub(crate) async fn flush(&mut self, transaction: &PgTransaction) -> Result<(), SinkError> {
        let Some(outbox) = &self.outbox else { return Ok(()) };
        let records = std::mem::take(&mut self.records);
        self.size_bytes = 0;

        let is_unsafe = self.is_unsafe.get_mut();
        if !*is_unsafe {
            // Also if this call fails or is cancelled.
            *is_unsafe = true;
            match insert(transaction, outbox, &records).await {
                Ok(count) => *is_unsafe = count != records.len() as u64,
                Err(error @ SinkError::Transient { .. }) => return Err(error),
                // For example under a role that a later statement has set.
                Err(_) => {}
            }
        }
        if !*is_unsafe {
            return Ok(());
        }

        if !outbox.inserts_at_once.swap(true, Ordering::Relaxed) {
            tracing::info!(
                "a handler uses savepoints or the client, or publishes in SQL; inserting each record at once"
            );
        }
        Err(SinkError::transient(
            "the transaction is repeated, to insert each published record at once",
        ))
    }
}

/// As `tenure_publish` counts it.
fn size_bytes(record: &OutputRecord) -> usize {
    let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
    let headers = record.headers.iter().map(|(name, value)| 10 + name.len() + length(value));
    100 + length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

async fn insert(
    transaction: &PgTransaction,
    outbox: &Outbox,
    records: &[OutputRecord],
) -> Result<u64, SinkError> {
    let topics: Vec<_> = records.iter().map(|record| &record.topic).collect();
    let (keys, values): (Vec<_>, Vec<_>) =
        records.iter().map(|record| (&record.key, &record.value)).unzip();

    let (mut firsts, mut lasts, mut headers) = (Vec::new(), Vec::new(), Vec::new());
    let count = |headers: &Vec<_>| i32::try_from(headers.len()).unwrap_or(i32::MAX);
    for record in records {
        firsts.push(count(&headers) + 1);
        headers.extend(record.headers.iter().map(|(name, value)| (name, value)));
        lasts.push(count(&headers));
    }
    let (names, bytes): (Vec<_>, Vec<_>) = headers.into_iter().unzip();

    let (statement, group) = (transaction.prepare(INSERT).await?, outbox.group.as_str());
    transaction
        .execute(&statement, &[&group, &topics, &keys, &values, &firsts, &lasts, &names, &bytes])
        .await
}
