//! Selects the cryptography of rustls.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Tenure was built without ring, and the application has not installed a provider.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "rustls has no provider: call `CryptoProvider::install_default` at the start of the program, or enable Tenure's \
     default features"
)]
#[non_exhaustive]
pub struct MissingProvider;

/// Returns ring with the feature `ring`, and otherwise the default provider of the process.
///
/// # Errors
///
/// [`MissingProvider`].
pub fn crypto_provider() -> Result<Arc<CryptoProvider>, MissingProvider> {
    #[cfg(feature = "ring")]
    let provider = Some(Arc::new(rustls::crypto::ring::default_provider()));
    #[cfg(not(feature = "ring"))]
    let provider = CryptoProvider::get_default().cloned();

    provider.ok_or(MissingProvider)
}
