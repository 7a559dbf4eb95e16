//! Operator preferences for the promotion of individual instances: rules, priorities, locations.
//!
//! They refuse candidates, or order those that are equally advanced. They never prefer a candidate that is behind another,
//! because the difference would be lost.

use super::See;
use crate::addr::Addr;
use crate::instance::Facts;
use crate::mutation::Mutation;
use crate::policy::{AcrossLocations, InstancePolicy};
use crate::record::{GivenRule, Rule};

impl See<'_> {
    /// The configuration of an instance, under any of its addresses.
    fn configured(&self, addr: &Addr) -> Option<&InstancePolicy> {
        let aliases = self.record.aliases_of(addr);
        std::iter::once(addr).chain(aliases).find_map(|addr| self.policy.instances.get(addr))
    }

    /// The rule that was set on request. It overrides a configured rule until it expires.
    fn given_rule(&self, addr: &Addr) -> Option<GivenRule> {
        let given = self.record.instances.get(addr)?.rule;
        given.filter(|given| given.expires_at.is_none_or(|at| self.now < at))
    }

    /// The promotion rule that currently applies to an instance.
    pub(crate) fn rule_on(&self, addr: &Addr) -> Option<Rule> {
        self.given_rule(addr).map(|given| given.rule).or_else(|| self.configured(addr)?.rule)
    }

    pub(crate) fn location_of(&self, addr: &Addr) -> Option<&str> {
        self.configured(addr)?.location.as_deref()
    }

    /// The effective priority of an instance: lower is better, 0 is never promoted.
    pub(crate) fn priority_of(&self, addr: &Addr, facts: &Facts) -> u32 {
        self.configured(addr).and_then(|set| set.priority).unwrap_or(facts.priority)
    }

    /// Both locations, when the instance is in a different location than the recorded master.
    fn elsewhere(&self, addr: &Addr) -> Option<(&str, &str)> {
        let locations = self.location_of(&self.record.master).zip(self.location_of(addr));
        locations.filter(|(here, there)| here != there)
    }

    /// Whether rules let an instance be promoted, or why not. While two instances lead to one server and it is unknown which of
    /// them is outdated, the rules of both apply.
    pub(super) fn judge_rules(&self, addr: &Addr, facts: &Facts) -> Result<(), String> {
        self.judge_own_rules(addr, facts)?;
        self.twins_with_rules(addr).try_for_each(|twin| {
            self.judge_own_rules(twin, facts)
                .map_err(|why| format!("is the same server as {twin}, which {why}"))
        })
    }

    /// The other instances that have a rule or a configuration, and may mean the server at `addr`.
    fn twins_with_rules(&self, addr: &Addr) -> impl Iterator<Item = &Addr> {
        let watch = self.watches.get(addr);
        self.other_addrs().filter(move |other| {
            *other != addr
                && (self.given_rule(other).is_some() || self.configured(other).is_some())
                && self.watches.serving(other).zip(watch).is_some_and(|(a, b)| a.is_twin_of(b))
                && self.moved_to(other).is_none()
        })
    }

    fn judge_own_rules(&self, addr: &Addr, facts: &Facts) -> Result<(), String> {
        if self.rule_on(addr) == Some(Rule::Never) {
            let Some(given) = self.given_rule(addr) else {
                return Err("is not to be promoted, by a rule of the configuration".to_owned());
            };
            let until = given.expires_at.map(|at| format!(" until {at}")).unwrap_or_default();
            return Err(format!("is not to be promoted{until}, by a rule set on request"));
        }
        if self.priority_of(addr, facts) == 0 && !self.policy.has(Mutation::PriorityIgnored) {
            return Err("has priority 0, which forbids its promotion".to_owned());
        }
        match (self.policy.across_locations, self.elsewhere(addr)) {
            (AcrossLocations::Deny, Some((here, there))) => Err(format!(
                "is at the location {there}, the master is at {here}, and failover_across_locations is deny"
            )),
            (AcrossLocations::Allow | AcrossLocations::Deny | AcrossLocations::Last, _) => Ok(()),
        }
    }

    /// The rank of an instance among equally advanced ones. Lower is better, and it takes precedence over the priority.
    pub(super) fn preference(&self, addr: &Addr) -> (bool, u8) {
        let is_last =
            self.policy.across_locations == AcrossLocations::Last && self.elsewhere(addr).is_some();
        let rule = match self.rule_on(addr) {
            Some(Rule::Prefer) => 0,
            None => 1,
            Some(Rule::PreferNot | Rule::Never) => 2,
        };
        (is_last, rule)
    }
}
