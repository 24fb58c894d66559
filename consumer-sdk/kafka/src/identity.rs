//! Whether two topic IDs name the same log.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use tenure_model::{TopicId, TopicName};

/// The first ID that the brokers reported for each topic that is read under a derived ID.
///
/// Without IDs from the brokers, the ID is derived from the name. An upgrade, during which only some brokers report
/// IDs, does not change the log.
#[derive(Default)]
pub(crate) struct Identities(Mutex<BTreeMap<TopicName, TopicId>>);

impl Identities {
    pub(crate) fn is_same(&self, topic: &TopicName, wanted: TopicId, found: TopicId) -> bool {
        let derived = TopicId::of_name(topic);
        if wanted == found || found == derived {
            return true;
        }

        let mut first_ids = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        wanted == derived && *first_ids.entry(topic.clone()).or_insert(found) == found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derived_id_matches_the_first_reported_id_only() {
        let topic = TopicName::new("orders").unwrap();
        let (derived, first, second) =
            (TopicId::of_name(&topic), TopicId::from_bits(1), TopicId::from_bits(2));
        let identities = Identities::default();

        assert!(identities.is_same(&topic, derived, first));
        assert!(identities.is_same(&topic, first, derived));
        assert!(!identities.is_same(&topic, derived, second));
        assert!(!identities.is_same(&topic, first, second));
    }
}
