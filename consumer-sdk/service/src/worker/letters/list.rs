//! Lists letters. The query reads only what may leave the service, and the database cuts what is too long.

use tenure_sdk::letters::wire;
use tenure_sdk::model::letters::PAGE_MAX;
use tenure_sdk::sink::BoxError;
use tenure_sdk::sink::rows::{Columns, text};

use super::selection::{reason_key, time_ms};
use super::{Letters, column};
use crate::dialect::Dialect;
use crate::home::{Home, Transaction};

const KEY_BYTES_MAX: usize = 1024;
const VALUE_BYTES_MAX: usize = 64 * 1024;
/// The values of headers are stored in hexadecimal.
const HEADERS_CHARS_MAX: usize = 2 * VALUE_BYTES_MAX;

/// The ID distinguishes the records of a recreated topic.
const ORDER: &str = "topic, partition_index, record_offset, id";

impl<X: Transaction> Letters<X> {
    pub(super) async fn list(
        &self,
        request: &wire::ListLettersRequest,
    ) -> Result<wire::ListLettersResponse, BoxError> {
        let selection = request.selection.clone().unwrap_or_default();
        if selection.deferred && !self.deferred().check(&self.worker.home).await? {
            return Ok(wire::ListLettersResponse::default());
        }

        let dialect = self.table.rows.dialect;
        let selected = self.selected(self.table_of(&selection), &selection);
        let limit = request.limit.clamp(1, PAGE_MAX) as usize;

        let as_of_unix_ms = self.as_of_ms().await?;
        let counted = self.row(&format!("SELECT count(*) {selected}")).await?;
        let mut response = wire::ListLettersResponse {
            total: column(&counted, 0)?,
            records_withheld: !self.reports_records,
            reasons_withheld: !self.reports_reasons,
            as_of_unix_ms,
            ..Default::default()
        };

        if request.by_reason {
            let key = dialect.hex(&reason_key(dialect));
            let query = format!(
                "SELECT {key}, count(*) {selected} GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT {limit}"
            );
            let rows = self.worker.home.query(&query).await?;
            response.reasons = rows.iter().map(reason_count).collect::<Result<_, _>>()?;
            return Ok(response);
        }

        // The inner query keeps the database from encoding the rows of other pages.
        let query = format!(
            "SELECT {} FROM {} JOIN (SELECT group_name, id {selected}{} ORDER BY {ORDER} LIMIT {}) AS listed \
             USING (group_name, id) ORDER BY {ORDER}",
            self.columns(&selection, request.content),
            self.table_of(&selection).name,
            after(dialect, &request.page_token)?,
            limit + 1
        );
        let rows = self.worker.home.query(&query).await?;
        response.letters = rows.iter().take(limit).map(letter).collect::<Result<_, _>>()?;
        if let Some(last) = response.letters.last().filter(|_| rows.len() > limit) {
            response.next_page_token = format!("{}/{}", last.topic, last.id);
        }
        Ok(response)
    }

    /// The columns that [`letter`] decodes.
    fn columns(&self, selection: &wire::LetterSelection, wants_content: bool) -> String {
        let dialect = self.table.rows.dialect;
        let has_content = self.reports_records && wants_content && selection.ids.len() == 1;
        let start = |bytes: &str, size_max: usize| {
            format!("{}, length({bytes})", dialect.hex(&dialect.prefix(bytes, size_max)))
        };
        let headers = format!(
            "CASE WHEN length(headers) <= {HEADERS_CHARS_MAX} THEN headers END, length(headers)"
        );

        let pairs = [
            self.reports_reasons.then(|| start(&dialect.utf8("reason"), self.reason_bytes_max())),
            self.reports_records.then(|| start("record_key", KEY_BYTES_MAX)),
            has_content.then(|| start("record_value", VALUE_BYTES_MAX)),
            has_content.then_some(headers),
        ];
        format!(
            "{ORDER}, {}, CASE WHEN group_name <> {} THEN 1 END, {}, {}",
            time_ms(dialect, selection),
            self.table.rows.group,
            if selection.deferred { "attempts" } else { "NULL" },
            pairs.map(|pair| pair.unwrap_or_else(|| "NULL, NULL".to_owned())).join(", ")
        )
    }
}

/// The condition for the rows after a page, whose token is the topic and the ID of its last letter.
fn after(dialect: Dialect, token: &str) -> Result<String, BoxError> {
    let Some((topic, id)) = token.split_once('/') else { return Ok(String::new()) };
    let number = |at: usize| id.split('/').nth(at).unwrap_or_default().parse::<u64>();
    let [topic, id_literal] = [topic, id].map(|part| dialect.text(part));
    Ok(format!(" AND ({ORDER}) > ({topic}, {}, {}, {id_literal})", number(1)?, number(2)?))
}

fn letter(row: &Columns) -> Result<wire::Letter, BoxError> {
    let reason = excerpt(row, 7)?.unwrap_or_default();
    Ok(wire::Letter {
        topic: column(row, 0)?,
        partition: column(row, 1)?,
        offset: column(row, 2)?,
        id: column(row, 3)?,
        time_unix_ms: column(row, 4)?,
        skipped: text(row, 5).is_some(),
        attempts: column(row, 6).ok(),
        reason: String::from_utf8_lossy(&reason.data).into_owned(),
        reason_cut: reason.size_bytes > reason.data.len() as u64,
        key: excerpt(row, 9)?,
        value: excerpt(row, 11)?,
        headers: headers(text(row, 13).unwrap_or("[]"))?,
        headers_omitted: text(row, 13).is_none() && text(row, 14).is_some(),
    })
}

fn reason_count(row: &Columns) -> Result<wire::ReasonCount, BoxError> {
    let key = hex::decode(text(row, 0).unwrap_or_default())?;
    let reason = String::from_utf8_lossy(whole_characters(&key)).into_owned();
    Ok(wire::ReasonCount { reason, count: column(row, 1)?, key })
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
