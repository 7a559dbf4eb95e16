//! What one source of settings says, with the place where each value was written.

use std::collections::BTreeMap;

use failover_core::addr::Addr;
use failover_core::policy::InstancePolicy;

use super::password::Password;
use super::{FrontConfig, Origin, Setting, Value, WebhookConfig};

/// One value of one source.
pub(crate) struct Given {
    pub(crate) setting: &'static Setting,
    pub(crate) value: Value,
    pub(crate) origin: Origin,
}

/// A `[[group]]`, before all sources are read.
pub(crate) struct GivenGroup {
    pub(crate) origin: Origin,
    /// Where `name`, `master` and `replicas` were written.
    pub(crate) origins: BTreeMap<&'static str, Origin>,
    pub(crate) name: Option<String>,
    pub(crate) master: Addr,
    pub(crate) replicas: Vec<Addr>,
    pub(crate) given: Vec<Given>,
    /// The settings of single instances.
    pub(crate) instances: BTreeMap<Addr, InstancePolicy>,
    pub(crate) paused: bool,
}

/// A `[[webhook]]`, before the file with its secret is read.
pub(crate) struct GivenWebhook {
    pub(crate) origin: Origin,
    pub(crate) webhook: WebhookConfig,
    pub(crate) secret: Password,
}

/// One `[[front]]`.
pub(crate) struct GivenFront {
    pub(crate) origin: Origin,
    pub(crate) front: FrontConfig,
}

/// The content of a configuration file.
#[derive(Default)]
pub(crate) struct GivenFile {
    pub(crate) given: Vec<Given>,
    pub(crate) groups: Vec<GivenGroup>,
    pub(crate) webhooks: Vec<GivenWebhook>,
    pub(crate) fronts: Vec<GivenFront>,
}
