//! Compatibility with the stored data and the interfaces of earlier releases.
