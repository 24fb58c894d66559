//! Member labels.

use tenure_proto::v1;

/// Parses `NAME=VALUE`.
pub(crate) fn label(text: &str) -> Result<v1::Label, String> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE, for example rack=r1")?;
    Ok(v1::Label { name: name.to_owned(), value: value.to_owned() })
}
