//! Records on the wire, as in `Records.java`.

use tenure::backend::Delivery;
use tenure::sdk::source::Record;
use tenure::{DeadLetter, OutputRecord};

use crate::wire::{Reader, Writer};

pub(crate) fn write(record: &Record, out: &mut Writer) {
    out.text(record.topic.as_str());
    out.text(&record.partition.topic_id.to_string());
    out.int(record.partition.index.get().cast_signed());
    out.long(record.offset.signed());
    out.long(record.timestamp_ms.unwrap_or(i64::MIN));

    out.bytes(record.key.as_deref());
    out.bytes(record.value.as_deref());
    out.list(&record.headers, |out, (name, value)| write_header(name, value.as_deref(), out));
}

pub(crate) fn write_delivery(delivery: &Delivery, out: &mut Writer) {
    write(delivery, out);

    let grant = delivery.grant();
    out.count(delivery.attempt() as usize);
    out.flag(delivery.is_trial());
    out.flag(delivery.is_sampled());
    out.text(grant.resource.as_str());
    out.long(grant.epoch.get().cast_signed());
    out.optional_text(grant.token.current().as_deref());
}

pub(crate) fn write_letter(out: &mut Writer, letter: &DeadLetter) {
    out.text(&letter.id);
    out.text(&letter.reason);
    write(&letter.record, out);
}

pub(crate) fn write_output(out: &mut Writer, record: &OutputRecord) {
    out.text(&record.topic);
    out.bytes(record.key.as_deref());
    out.bytes(record.value.as_deref());
    out.list(&record.headers, |out, (name, value)| write_header(name, value.as_deref(), out));
}

pub(crate) fn read_output(input: &mut Reader<'_>) -> OutputRecord {
    let mut record = OutputRecord::new(input.text());
    record.key = input.bytes().map(Vec::from);
    record.value = input.bytes().map(Vec::from);
    record.headers = input.list(|input| (input.text(), input.bytes().map(Vec::from)));
    record
}

fn write_header(name: &str, value: Option<&[u8]>, out: &mut Writer) {
    out.text(name);
    out.bytes(value);
}
