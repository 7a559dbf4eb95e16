//! The configured rules: for all groups, and for single ones.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::node::GroupName;
use crate::policy::{Policy, Room};
use crate::record::{GivenSettings, HookEvent};
use crate::view::GroupView;

/// The policies of all groups: a default, and overrides by group name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Policies {
    /// For groups without rules of their own.
    pub default: Policy,
    /// By group.
    pub by_group: BTreeMap<GroupName, Policy>,
    /// The events that this node's hooks are notified of afterwards, while this node leads.
    pub told: BTreeSet<HookEvent>,
    /// The capacity of this node; `None` if no limit is known.
    pub room: Option<Room>,
}

impl Policies {
    /// The rules for one group.
    pub fn of(&self, group: &GroupName) -> &Policy {
        self.by_group.get(group).unwrap_or(&self.default)
    }

    /// The effective policy of a group, including the settings that were changed on request.
    pub fn in_force(&self, group: &GroupView) -> Cow<'_, Policy> {
        let configured = self.of(&group.name);
        match group.settings == GivenSettings::default() {
            true => Cow::Borrowed(configured),
            false => Cow::Owned(configured.with(&group.settings)),
        }
    }
}
