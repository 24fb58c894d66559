//! Selects the cryptography of rustls.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Tenure was built with `--cfg tenure_own_tls`, and the application has not installed a provider.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "rustls has no provider: call `CryptoProvider::install_default` at the start of the program, or build without \
     `--cfg tenure_own_tls`"
)]
#[non_exhaustive]
pub struct MissingProvider;

/// Returns ring, or with `--cfg tenure_own_tls` the default provider of the process.
///
/// # Errors
///
/// [`MissingProvider`].
#[allow(deprecated, reason = "rustls deprecates ring from 0.23.48 on")]
pub fn crypto_provider() -> Result<Arc<CryptoProvider>, MissingProvider> {
    #[cfg(not(tenure_own_tls))]
    let provider = Some(Arc::new(rustls::crypto::ring::default_provider()));
    #[cfg(tenure_own_tls)]
    let provider = CryptoProvider::get_default().cloned();

    provider.ok_or(MissingProvider)
}
