//! Lists records. The query reads only what the route discloses, and the database cuts what is too long.

mod listing;

use std::collections::BTreeSet;

use tenure_sdk::letters::wire;
use tenure_sdk::sink::BoxError;
use tenure_sdk::sink::rows::{Columns, text};

pub use self::listing::Listing;
use super::reasons::{Filter, Groups, Reason};
use super::scan::Found;
use super::selection::time_ms;
use super::{Disclosure, Store, column};
use crate::dialect::Dialect;
use crate::letter_table::list_order;

const KEY_BYTES_MAX: usize = 1024;
const VALUE_BYTES_MAX: usize = 64 * 1024;
/// The values of headers are stored in hexadecimal.
const HEADERS_CHARS_MAX: usize = 2 * VALUE_BYTES_MAX;

impl Store<'_> {
    /// Returns a page of records by topic, partition and offset, or their numbers by reason.
    ///
    /// # Errors
    ///
    /// If the page's token is invalid, or the database fails.
    pub async fn list(
        &self,
        request: &wire::ListLettersRequest,
    ) -> Result<wire::ListLettersResponse, BoxError> {
        let selection = request.selection.clone().unwrap_or_default();
        let limit = request.limit.max(1) as usize;
        let after = Place::from_token(&request.page_token)?;

        let (as_of_unix_ms, database) = self.describe().await?;
        let mut response = wire::ListLettersResponse {
            records_withheld: !self.disclosure.has_records(),
            reasons_withheld: !self.disclosure.has_reasons(),
            as_of_unix_ms,
            database,
            ..Default::default()
        };
        if !self.has_table_of(&selection) {
            return Ok(response);
        }

        if request.by_reason {
            let mut groups = Groups::default();
            let count = |found: Found| {
                response.total += 1;
                groups.add(found.reason);
            };
            self.scan_all(&selection, "NULL", count).await?;
            response.reasons = groups.largest(limit);
            return Ok(response);
        }

        let (total, condition) = self.find_page(&selection, after, limit).await?;
        response.total = total;

        let order = list_order(self.tables.dialect);
        // The inner query keeps the database from encoding the rows of other pages.
        let query = format!(
            "SELECT {} FROM {} JOIN (SELECT group_name, id {} AND {condition} ORDER BY {order} LIMIT {}) AS listed \
             USING (group_name, id) ORDER BY {order}",
            self.columns(&selection, request.content),
            self.table_of(&selection).name,
            self.candidates(self.table_of(&selection), &selection),
            limit + 1
        );
        let rows = self.database.query(&query).await?;
        response.letters = rows
            .iter()
            .take(limit)
            .map(|row| letter(row, self.reason(row, 7)?))
            .collect::<Result<_, _>>()?;
        if let Some(last) = response.letters.last().filter(|_| rows.len() > limit) {
            response.next_page_token = format!("{}/{}", last.topic, last.id);
        }
        Ok(response)
    }

    /// The number of selected letters, and a condition whose first rows are the page and its successor.
    async fn find_page(
        &self,
        selection: &wire::LetterSelection,
        after: Option<Place>,
        limit: usize,
    ) -> Result<(u64, String), BoxError> {
        let table = self.table_of(selection);
        if Filter::of(selection).is_none() {
            let counted =
                self.row(&format!("SELECT count(*) {}", self.candidates(table, selection))).await?;
            return Ok((column(&counted, 0)?, follows(table.dialect, after)));
        }

        let mut total = 0;
        let mut page = BTreeSet::new();
        let keep_first = |found: Found| {
            total += 1;
            let place = Place::new(text(&found.row, 2).unwrap_or_default(), &found.id).ok();
            page.extend(place.filter(|place| Some(place) > after.as_ref()));
            if page.len() > limit + 1 {
                page.pop_last();
            }
        };
        self.scan_all(selection, "topic", keep_first).await?;

        let ids = Vec::from_iter(page.into_iter().map(|place| place.id));
        Ok((total, if ids.is_empty() { "1 = 0".to_owned() } else { table.has_id(&ids) }))
    }

    /// The columns that [`letter`] decodes.
    fn columns(&self, selection: &wire::LetterSelection, wants_content: bool) -> String {
        let dialect = self.tables.dialect;
        let is_whole = self.disclosure == Disclosure::Whole;
        let has_records = self.disclosure.has_records();
        let has_content = has_records && wants_content && selection.ids.len() == 1;

        let start = |bytes: &str, size_max: usize| {
            let part = if is_whole { bytes.to_owned() } else { dialect.prefix(bytes, size_max) };
            format!("{}, length({bytes})", dialect.hex(&part))
        };
        let headers = format!(
            "CASE WHEN {is_whole} OR length(headers) <= {HEADERS_CHARS_MAX} THEN headers END, length(headers)"
        );

        let pairs = [
            has_records.then(|| start("record_key", KEY_BYTES_MAX)),
            has_content.then(|| start("record_value", VALUE_BYTES_MAX)),
            has_content.then_some(headers),
        ];
        format!(
            "topic, partition_index, record_offset, id, {}, CASE WHEN group_name <> {} THEN 1 END, {}, {}, {}",
            time_ms(dialect, selection),
            self.tables.letters.rows.group,
            if selection.deferred { "attempts" } else { "NULL" },
            self.reason_column(),
            pairs.map(|pair| pair.unwrap_or_else(|| "NULL, NULL".to_owned())).join(", ")
        )
    }
}

/// The position of a record in a list. It sorts as [`list_order`] does.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    topic: String,
    partition: u64,
    offset: u64,
    id: String,
}

impl Place {
    fn new(topic: &str, id: &str) -> Result<Self, BoxError> {
        let number = |at: usize| id.split('/').nth(at).unwrap_or_default().parse();
        Ok(Self {
            topic: topic.to_owned(),
            partition: number(1)?,
            offset: number(2)?,
            id: id.to_owned(),
        })
    }

    /// A page's token is the topic and the ID of its last letter.
    fn from_token(token: &str) -> Result<Option<Self>, BoxError> {
        if token.is_empty() {
            return Ok(None);
        }

        let place = token.split_once('/').and_then(|(topic, id)| Self::new(topic, id).ok());
        Ok(Some(place.ok_or("the page's token is not from a previous page of this list")?))
    }
}

fn follows(dialect: Dialect, after: Option<Place>) -> String {
    let Some(Place { topic, partition, offset, id }) = after else { return "1 = 1".to_owned() };
    format!(
        "({}) > ({}, {partition}, {offset}, {})",
        list_order(dialect),
        dialect.text(&topic),
        dialect.text(&id)
    )
}

fn letter(row: &Columns, reason: Reason) -> Result<wire::Letter, BoxError> {
    Ok(wire::Letter {
        topic: column(row, 0)?,
        partition: column(row, 1)?,
        offset: column(row, 2)?,
        id: column(row, 3)?,
        time_unix_ms: column(row, 4)?,
        skipped: text(row, 5).is_some(),
        attempts: column(row, 6).ok(),
        reason: reason.text,
        reason_cut: reason.is_cut,
        key: excerpt(row, 8)?,
        value: excerpt(row, 10)?,
        headers: headers(text(row, 12).unwrap_or("[]"))?,
        headers_omitted: text(row, 12).is_none() && text(row, 13).is_some(),
    })
}

/// Decodes the start of a column at `at`, which its size follows.
fn excerpt(row: &Columns, at: usize) -> Result<Option<wire::Excerpt>, BoxError> {
    let Some(size) = text(row, at + 1) else { return Ok(None) };
    let size_bytes: u64 = size.parse()?;

    let mut data = hex::decode(text(row, at).unwrap_or_default())?;
    if size_bytes > data.len() as u64 {
        data.truncate(whole_characters(&data).len());
    }
    Ok(Some(wire::Excerpt { data, size_bytes }))
}

/// Drops a character that a cut has split, so that text remains text.
fn whole_characters(bytes: &[u8]) -> &[u8] {
    match std::str::from_utf8(bytes) {
        Err(error) if error.error_len().is_none() => &bytes[..error.valid_up_to()],
        Ok(_) | Err(_) => bytes,
    }
}

fn headers(json: &str) -> Result<Vec<wire::LetterHeader>, BoxError> {
    let mut headers = Vec::new();
    for (name, digits) in serde_json::from_str::<Vec<(String, Option<String>)>>(json)? {
        headers.push(wire::LetterHeader { name, value: digits.map(hex::decode).transpose()? });
    }
    Ok(headers)
}
