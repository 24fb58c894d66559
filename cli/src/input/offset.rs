//! Offsets and reset targets.

use tenure_model::{NextOffset, OffsetTarget, Timestamp};

use crate::input::time::unix_ms;

pub(crate) fn offset(text: &str) -> Result<NextOffset, String> {
    let value: u64 = text.parse().map_err(|_| "is no offset".to_owned())?;
    NextOffset::new(value).map_err(|error| error.to_string())
}

pub(crate) fn place(text: &str) -> Result<OffsetTarget, String> {
    match text {
        "earliest" => Ok(OffsetTarget::Earliest),
        "latest" => Ok(OffsetTarget::Latest),
        number if number.bytes().all(|byte| byte.is_ascii_digit()) => {
            offset(number).map(OffsetTarget::At)
        }
        time => match unix_ms(time) {
            Ok(time) => Ok(OffsetTarget::Since(Timestamp(time))),
            Err(_) => {
                Err("write earliest, latest, an offset, or a time as 2026-12-31T23:59:59Z or \
                           \"3 hours ago\""
                    .to_owned())
            }
        },
    }
}
