//! Where a group keeps its offsets.

use tenure_proto::v1;

/// Only a service whose home is a database stores rows.
pub(crate) fn may_have_rows(group: &v1::DescribeGroupResponse) -> bool {
    let settings = group.summary.as_ref().and_then(|summary| summary.settings.as_ref());
    settings.is_some_and(|settings| settings.home() == v1::Home::Sink)
}
