//! Lists letters that no database can select, because they are in a topic.

use std::collections::{BTreeMap, HashSet};

use tenure_sdk::letters::wire;
use tenure_sdk::model::letters::SKIPPED_PREFIX;
use tenure_sdk::model::{NextOffset, Partition};
use tenure_sdk::sink::BoxError;
use tenure_sdk::source::Record;

use super::{KEY_BYTES_MAX, Place, VALUE_BYTES_MAX, whole_characters};
use crate::store::Disclosure;
use crate::store::reasons::{Filter, Groups, Reason};

/// Makes the response to a request from all letters of a group, in any order.
pub struct Listing {
    request: wire::ListLettersRequest,
    selection: wire::LetterSelection,
    filter: Option<Filter>,
    disclosure: Disclosure,
    after: Option<Place>,
    /// The selected records. One can have several letters, of which the first counts.
    records: HashSet<(Partition, NextOffset)>,
    /// With the successor of its last letter.
    page: BTreeMap<Place, wire::Letter>,
    groups: Groups,
}

impl Listing {
    /// # Errors
    ///
    /// If the page's token is invalid.
    pub fn new(
        request: wire::ListLettersRequest,
        disclosure: Disclosure,
    ) -> Result<Self, BoxError> {
        let selection = request.selection.clone().unwrap_or_default();
        Ok(Self {
            after: Place::from_token(&request.page_token)?,
            filter: Filter::of(&selection),
            request,
            selection,
            disclosure,
            records: HashSet::new(),
            page: BTreeMap::new(),
            groups: Groups::default(),
        })
    }

    /// Adds the letter of `record`, which was rejected at `time_unix_ms`.
    pub fn add(&mut self, record: &Record, reason: &str, time_unix_ms: u64) {
        let skipped = reason.starts_with(SKIPPED_PREFIX);
        let reason =
            Reason::new(if self.disclosure.has_reasons() { reason } else { "" }, self.disclosure);
        let id = record.idempotency_key();

        let is_selected = selects(&self.selection, record, &id, time_unix_ms)
            && self.filter.as_ref().is_none_or(|filter| filter.selects(&reason));
        if !is_selected || !self.records.insert((record.partition, record.offset)) {
            return;
        }
        if self.request.by_reason {
            return self.groups.add(reason);
        }

        let partition = record.partition.index.get();
        let place = Place {
            topic: record.topic.to_string(),
            partition: partition.into(),
            offset: record.offset.get(),
            id,
        };
        if Some(&place) <= self.after.as_ref() {
            return;
        }

        let letter = wire::Letter {
            id: place.id.clone(),
            topic: place.topic.clone(),
            partition,
            offset: place.offset,
            time_unix_ms,
            skipped,
            reason: reason.text,
            reason_cut: reason.is_cut,
            ..self.content(record)
        };
        self.page.insert(place, letter);
        if self.page.len() > self.limit() + 1 {
            self.page.pop_last();
        }
    }

    /// The response, without the fields that describe the topic.
    #[must_use]
    pub fn finish(self) -> wire::ListLettersResponse {
        let limit = self.limit();
        let has_more = self.page.len() > limit;
        let letters = Vec::from_iter(self.page.into_values().take(limit));
        let last = letters.last().filter(|_| has_more);

        wire::ListLettersResponse {
            next_page_token: last
                .map(|last| format!("{}/{}", last.topic, last.id))
                .unwrap_or_default(),
            letters,
            reasons: self.groups.largest(limit),
            total: self.records.len() as u64,
            records_withheld: !self.disclosure.has_records(),
            reasons_withheld: !self.disclosure.has_reasons(),
            ..Default::default()
        }
    }

    fn limit(&self) -> usize {
        self.request.limit.max(1) as usize
    }

    /// A letter with only what is disclosed of `record`.
    fn content(&self, record: &Record) -> wire::Letter {
        let mut letter = wire::Letter::default();
        if !self.disclosure.has_records() {
            return letter;
        }

        letter.key = record.key.as_deref().map(|key| excerpt(key, KEY_BYTES_MAX));
        if !self.request.content {
            return letter;
        }

        letter.value = record.value.as_deref().map(|value| excerpt(value, VALUE_BYTES_MAX));
        let sizes = record
            .headers
            .iter()
            .map(|(name, value)| name.len() + value.as_deref().map_or(0, <[u8]>::len));
        letter.headers_omitted = sizes.sum::<usize>() > VALUE_BYTES_MAX;
        if !letter.headers_omitted {
            let headers = record.headers.iter();
            letter.headers = headers
                .map(|(name, value)| wire::LetterHeader {
                    name: name.clone(),
                    value: value.as_deref().map(Vec::from),
                })
                .collect();
        }
        letter
    }
}

/// Whether a letter meets the conditions that do not concern its reason.
fn selects(
    selection: &wire::LetterSelection,
    record: &Record,
    id: &String,
    time_unix_ms: u64,
) -> bool {
    !selection.deferred
        && (selection.ids.is_empty() || selection.ids.contains(id))
        && (selection.topic.is_empty() || selection.topic == record.topic.as_str())
        && selection.partition.is_none_or(|index| index == record.partition.index.get())
        && selection.since_unix_ms.is_none_or(|since| time_unix_ms >= since)
        && selection.until_unix_ms.is_none_or(|until| time_unix_ms < until)
}

fn excerpt(bytes: &[u8], size_max: usize) -> wire::Excerpt {
    let data = if bytes.len() > size_max { whole_characters(&bytes[..size_max]) } else { bytes };
    wire::Excerpt { data: data.to_vec(), size_bytes: bytes.len() as u64 }
}
