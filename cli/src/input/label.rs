//! Member labels.

/// Label of members.
#[derive(Clone, Debug)]
pub(crate) struct Label {
    pub(crate) name: String,
    pub(crate) value: String,
}

pub(crate) fn label(text: &str) -> Result<Label, String> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE, for example rack=r1")?;
    Ok(Label { name: name.to_owned(), value: value.to_owned() })
}
