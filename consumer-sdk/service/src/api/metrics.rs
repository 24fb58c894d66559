//! Tenure's metrics, for an application that serves them itself.

use crate::api::probes::{maintain_metrics, render_metrics};

/// Renders the metrics of all services in this process. [`Service::metrics`](crate::Service::metrics) returns it.
#[derive(Clone, Copy, Debug)]
pub struct Metrics(());

impl Metrics {
    /// A counter that is registered before its recorder is installed never counts.
    pub(crate) fn start() -> Self {
        maintain_metrics();
        Self(())
    }

    /// Returns text in Prometheus's format, to append to the application's own metrics.
    ///
    /// It is empty if the application has installed a recorder of `metrics` 0.24, because that has Tenure's metrics
    /// already. Call it regularly: histograms buffer their samples until then.
    #[must_use]
    pub fn render(&self) -> String {
        render_metrics()
    }
}
