//! Offset files: the CSV of `kafka-consumer-groups --export`, and the space-separated form of `rpk group seek --to-file`.

use std::collections::BTreeMap;
use std::path::Path;

use csv::{ReaderBuilder, Trim};
use tenure_model::{NextOffset, TopicName};

use crate::error::Failure;
use crate::input::offset::offset;

/// Enough for 200,000 partitions of topics with the longest names.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Offsets by topic and partition index.
pub(crate) type FileOffsets = BTreeMap<(String, u32), NextOffset>;

/// Reads the offsets of `group`. An export of several groups has the group name in an extra first column.
/// A header may name the columns, and the path `-` is the standard input.
pub(crate) fn read(path: &Path, group: &str) -> Result<FileOffsets, Failure> {
    let path = if path == "-" { Path::new("/dev/stdin") } else { path };
    let text = tenure_text::read_up_to(path, FILE_BYTES_MAX)?;
    parse(&text, group).map_err(|problem| Failure::usage(format!("{}: {problem}", path.display())))
}

fn parse(text: &str, group: &str) -> Result<FileOffsets, String> {
    // Only records reach the CSV reader, so that an error can name its line in the file.
    let (numbers, lines): (Vec<usize>, Vec<&str>) = (1..)
        .zip(text.split(['\n', '\r']).map(|line| line.trim().trim_end_matches([',', ';'])))
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
        .unzip();
    let first = lines.first().copied().unwrap_or_default();
    let delimiter =
        b",;\t".iter().copied().find(|byte| first.as_bytes().contains(byte)).unwrap_or(b' ');
    let text = lines.join("\n");
    let records = ReaderBuilder::new()
        .delimiter(delimiter)
        .has_headers(false)
        .flexible(true)
        .trim(Trim::All)
        .from_reader(text.as_bytes())
        .into_records();

    let mut offsets = FileOffsets::new();
    let (mut columns, mut order) = (None, None);
    for (number, record) in numbers.into_iter().zip(records) {
        let record = record.map_err(|error| format!("line {number}: {error}"))?;
        let mut fields: Vec<&str> =
            record.iter().filter(|field| delimiter != b' ' || !field.is_empty()).collect();
        if *columns.get_or_insert(fields.len()) != fields.len() {
            return Err(format!(
                "line {number}: the number of columns differs from the first line"
            ));
        }

        if let Some(named) = column_order(&fields) {
            order = Some(named);
            continue;
        }
        if let Some(order) = &order {
            fields = order.iter().map(|column| fields[*column]).collect();
        }
        add(&mut offsets, &fields, group).map_err(|problem| format!("line {number}: {problem}"))?;
    }

    if offsets.is_empty() {
        return Err(format!("the file has no offsets for group {group}"));
    }
    Ok(offsets)
}

/// If `fields` are a header: the positions of the group, if it has one, and of the topic, the partition and the offset.
fn column_order(fields: &[&str]) -> Option<Vec<usize>> {
    let find = |name: &str| fields.iter().position(|field| field.eq_ignore_ascii_case(name));
    let required = [find("topic")?, find("partition")?, find("offset")?];
    // An unknown first column of four may be the group, and must not be dropped.
    let group = find("group").or((required == [1, 2, 3] && fields.len() == 4).then_some(0));
    Some(group.into_iter().chain(required).collect())
}

fn add(offsets: &mut FileOffsets, fields: &[&str], group: &str) -> Result<(), String> {
    let (owner, topic, index, next) = match *fields {
        [topic, index, next] => (group, topic, index, next),
        [owner, topic, index, next] => (owner, topic, index, next),
        _ => return Err("expected TOPIC,PARTITION,OFFSET, as in orders,0,120".to_owned()),
    };
    let is_header = index.eq_ignore_ascii_case("partition") && next.eq_ignore_ascii_case("offset");
    if is_header {
        return Ok(());
    }

    TopicName::new(topic).map_err(|error| error.to_string())?;
    let index: u32 = index.parse().map_err(|_| "the partition is not a number")?;
    let next = offset(next)?;

    if owner == group
        && let Some(earlier) = offsets.insert((topic.to_owned(), index), next)
        && earlier != next
    {
        return Err(format!("{topic}/{index} has two offsets, {earlier} and {next}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_kafka_rpk_and_spreadsheets_give_the_same_offsets() {
        let expected = FileOffsets::from(
            [(0, "120"), (1, "7")]
                .map(|(index, next)| (("orders".to_owned(), index), offset(next).unwrap())),
        );
        for text in [
            "orders,0,120\norders,1,7\n\n",
            "\"orders\",0,120\n# comment\n orders , 1 , 7",
            "billing,orders,0,120\nother,orders,0,9\nbilling,orders,1,7\n",
            "orders,0,120,\n,,,\norders,1,7,\n",
            "orders 0 120\norders  1   7\n",
            "orders\t0\t120\rorders\t1\t7",
            "Topic;Partition;Offset\norders;0;120\norders;1;7\n",
            "offset,topic,lag,partition\n120,orders,3,0\n7,orders,9,1\n",
            "topic,partition,offset,group\norders,0,120,billing\norders,0,9,other\norders,1,7,billing",
            "group_id,topic,partition,offset\nbilling,orders,0,120\nother,orders,0,9\nbilling,orders,1,7",
        ] {
            assert_eq!(parse(text, "billing").as_ref(), Ok(&expected), "{text}");
        }
    }

    #[test]
    fn invalid_file_is_refused_with_its_line() {
        for (text, expected) in [
            ("", "the file has no offsets"),
            ("other,orders,0,1", "the file has no offsets"),
            ("\n\norders,0", "line 3: expected"),
            ("orders,0,-1", "line 1: an offset is"),
            ("orders,0,1.2E+11", "line 1: an offset is"),
            ("topic,position,index\norders,5,0", "line 1: the partition"),
            ("orders,0,5\norders,1,1,200", "line 2: the number of columns"),
            ("orders,0,5\n\norders,0,6", "line 3: orders/0 has two offsets"),
        ] {
            let error = parse(text, "billing").unwrap_err();
            assert!(error.starts_with(expected), "{text}: {error}");
        }
    }
}
