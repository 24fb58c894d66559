//! The Java binding. The contract tests cover what it shares with the other languages.
