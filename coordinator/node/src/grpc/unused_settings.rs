//! Warns of `cluster_settings` in the configuration file that are not in effect.

use std::time::Duration;

use tenure_model::ClusterSettings;

use super::Services;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Services {
    /// Compares the file with the cluster once, when this node has caught up.
    pub(crate) async fn warn_of_unused_settings(self) {
        let mut closing = self.0.closing.clone();
        let caught_up = async {
            self.0.raft.until(|state| state.is_founded).await;
            while !self.is_caught_up() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            _ = closing.wait_for(|closing| *closing) => return,
            () = caught_up => {}
        }

        for (setting, configured, in_effect) in
            unused(&self.0.settings.cluster_settings, &self.settings())
        {
            tracing::warn!(
                setting,
                configured,
                in_effect,
                "cluster_settings applies only to a new cluster: change this setting with `tenure cluster settings`"
            );
        }
    }
}

/// The settings for which the file has another value than both the default and the cluster, with the two values.
fn unused(file: &ClusterSettings, cluster: &ClusterSettings) -> Vec<(&'static str, u64, u64)> {
    let defaults = ClusterSettings::default();
    let all = file.values().zip(cluster.values()).zip(defaults.values());
    all.filter(|((file, cluster), default)| file != cluster && file != default)
        .map(|(((name, configured), (_, in_effect)), _)| (name, configured, in_effect))
        .collect()
}
