//! What concerns the whole cluster: its foundation and its settings.

use tenure_model::{ClusterSettings, Epoch, GroupEpoch, SettingsError};

use super::Decided;
use super::operator::{Wish, acted, check_operator};
use crate::command::OperatorContext;
use crate::event::{Event, OperatorAction};
use crate::lineage::ClusterId;
use crate::opinion::SETTING;
use crate::rejection::Rejection;
use crate::reply::Reply;
use crate::state::State;

impl State {
    pub(super) fn identify_cluster(&self, id: ClusterId) -> Decided {
        if !self.is_founded || self.lineage.is_some() {
            let what = "a cluster receives its ID once, after it is bootstrapped".to_owned();
            return Err(Rejection::NothingToDo { what });
        }
        Ok((Reply::Done, vec![Event::ClusterIdentified { id }]))
    }

    /// The first raft leader's settings become those of the cluster. Once.
    pub(super) fn found_cluster(&self, settings: ClusterSettings, first_epoch: Epoch) -> Decided {
        if self.is_founded {
            return Err(Rejection::NothingToDo {
                what: "the cluster is already bootstrapped".to_owned(),
            });
        }
        let settings = settings.validate().map_err(|error| refused(&error))?;
        Ok((Reply::Done, vec![Event::ClusterFounded { settings, first_epoch }]))
    }

    pub(super) fn change_settings(
        &self,
        operator: &OperatorContext,
        changes: &[(String, u64)],
    ) -> Decided {
        let changed: Vec<String> =
            changes.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let wish = Wish {
            action: OperatorAction::ChangeSettings,
            group: None,
            subject: changed.join(" "),
        };
        if let Some(decided) = self.repeated(operator, &wish) {
            return decided;
        }
        check_operator(operator)?;
        let (settings, are_off) =
            self.changed_settings(changes).map_err(|error| refused(&error))?;

        let changed = (settings != self.settings).then_some(Event::SettingsChanged { settings });
        let switched =
            (are_off != self.has_opinions_off).then_some(Event::OpinionsSwitched { are_off });
        let events = changed.into_iter().chain(switched).collect();
        Ok(acted(operator, wish, GroupEpoch(0), Vec::new(), events))
    }

    /// The settings after `changes`, and whether second opinions are then off.
    ///
    /// # Errors
    ///
    /// A setting is unknown, is out of range, or contradicts another.
    pub fn changed_settings(
        &self,
        changes: &[(String, u64)],
    ) -> Result<(ClusterSettings, bool), SettingsError> {
        let mut settings = self.settings;
        let mut are_off = self.has_opinions_off;

        for &(ref name, value) in changes {
            match (name == SETTING, value) {
                (false, _) => settings.set(name, value)?,
                (true, 0 | 1) => are_off = value == 0,
                (true, _) => {
                    return Err(SettingsError::Range { name: SETTING, value, least: 0, most: 1 });
                }
            }
        }
        Ok((settings.validate()?, are_off))
    }
}

fn refused(error: &SettingsError) -> Rejection {
    Rejection::Invalid { what: error.to_string() }
}
