//! Why a node does not start.

use crate::config::ConfigError;

/// Why the program could not be started.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The settings do not fit together.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The address for HTTP cannot be listened on.
    #[error("cannot listen on {addr}: {error}")]
    Listen {
        /// The address that was asked for.
        addr: String,
        /// The error of the operating system.
        error: std::io::Error,
    },
    /// The stored record cannot be read or written, or belongs to another node.
    #[error("{0}")]
    Store(String),
    /// Scripts or webhooks cannot be set up.
    #[error("{0}")]
    Hooks(String),
    /// The system refuses something that the node needs.
    #[error("this node cannot wait for many connections at once: {0}")]
    System(std::io::Error),
    /// The configured groups were refused.
    #[error("the configured groups were refused: {0}")]
    Groups(String),
}
