//! What `top` shows: the nodes, the groups, and the last things that happened.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use failover_core::time::Time;
use serde::Deserialize;
use tokio::time::Instant;

use super::super::answers::{ReadMetadata, ShownCluster, ShownGroup, ShownGroups, moment};
use super::super::events::ServerSentEvent;
use super::super::output::{Output, Tone};
use super::super::overview::{self, GroupHealth};
use super::super::table::{Table, Text, wrapped};
use super::ScreenUpdate;

/// How long a changed group stays highlighted.
const MARKED_FOR: Duration = Duration::from_secs(5);
/// Maximum number of events that are kept.
const RECENT_EVENTS_MAX: usize = 50;

pub(super) struct Picture {
    cluster: ReadMetadata<ShownCluster>,
    /// When the cluster state was received, by the local clock.
    cluster_at: Instant,
    groups: BTreeMap<String, ShownGroup>,
    /// When groups last changed.
    changed: BTreeMap<String, Instant>,
    /// The newest last.
    recent_events: VecDeque<ShownChange>,
    /// Why no updates arrive.
    lost: Option<String>,
}

#[derive(Debug, Deserialize)]
struct ShownChange {
    #[serde(deserialize_with = "moment")]
    at: Time,
    name: String,
    sentence: String,
    /// `None`: the group is no longer monitored.
    group: Option<ShownGroup>,
}

impl Picture {
    pub(super) fn new(cluster: ReadMetadata<ShownCluster>) -> Self {
        Self {
            cluster,
            cluster_at: Instant::now(),
            groups: BTreeMap::new(),
            changed: BTreeMap::new(),
            recent_events: VecDeque::new(),
            lost: None,
        }
    }

    pub(super) fn apply(&mut self, news: ScreenUpdate) {
        self.lost = None;
        match news {
            ScreenUpdate::Lost(why) => self.lost = Some(why),
            ScreenUpdate::Cluster(cluster) => {
                (self.cluster, self.cluster_at) = (cluster, Instant::now());
            }
            ScreenUpdate::Event(ServerSentEvent { kind, data }) if kind != "change" => {
                if let Ok(ShownGroups { groups }) = serde_json::from_str(&data) {
                    if kind == "snapshot" {
                        groups.iter().for_each(|group| self.note_missed_failover(group));
                        self.groups.clear();
                    }
                    self.groups.extend(groups.into_iter().map(|group| (group.name.clone(), group)));
                }
            }
            ScreenUpdate::Event(ServerSentEvent { data, .. }) => {
                if let Ok(change) = serde_json::from_str(&data) {
                    self.apply_change(change);
                }
            }
        }
    }

    /// Events are missed while `top` changes to another node.
    fn note_missed_failover(&mut self, group: &ShownGroup) {
        let ShownGroup { name, master, .. } = group;
        if let Some(old) = self.groups.get(name).filter(|old| old.master != *master) {
            let sentence =
                format!("{master} has replaced {}; see redis-failover history", old.master);
            let (at, name, group) = (self.now(), name.clone(), Some(group.clone()));
            self.apply_change(ShownChange { at, name, sentence, group });
        }
    }

    /// The time by the clock of the node.
    fn now(&self) -> Time {
        self.cluster.as_of + self.cluster_at.elapsed()
    }

    fn apply_change(&mut self, mut change: ShownChange) {
        match change.group.take() {
            Some(group) => {
                self.changed.insert(change.name.clone(), Instant::now());
                self.groups.insert(change.name.clone(), group);
            }
            None => {
                self.changed.remove(&change.name);
                self.groups.remove(&change.name);
            }
        }
        self.recent_events.push_back(change);
        if self.recent_events.len() > RECENT_EVENTS_MAX {
            self.recent_events.pop_front();
        }
    }

    /// As many lines as the terminal has, or fewer.
    pub(super) fn lines(&self, height: usize, output: &Output) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(why) = &self.lost {
            let why = format!("What follows may be old: {why}.");
            lines.extend(wrapped(&Text::new(why, Tone::Bad), 0, output));
        }
        let title = overview::title(&self.cluster);
        lines.extend(title.iter().flat_map(|line| wrapped(line, 0, output)));
        lines.extend(wrapped(&overview::summary(self.groups.values()), 0, output));
        lines.push(String::new());

        let told = self.event_lines(height / 3, output);
        // An empty line separates groups and events, and the last line says how to quit.
        let room = height.saturating_sub(lines.len() + told.len() + 2);
        lines.extend(self.group_lines(room, output));
        lines.resize(height.saturating_sub(told.len() + 1), String::new());
        lines.extend(told);
        lines.push(output.paint("press q to quit", Tone::Quiet));
        lines.truncate(height);
        lines
    }

    fn group_lines(&self, room: usize, output: &Output) -> Vec<String> {
        let now = self.now();
        let mut groups: Vec<&ShownGroup> = self.groups.values().collect();
        groups.sort_by_cached_key(|group| GroupHealth::of(group));
        let mut heading = vec![" "];
        heading.extend(overview::HEADING);
        // Each group needs at least one line, so no more than these can fit.
        let rows = groups.iter().take(room).map(|group| {
            let changed = self.changed.get(&group.name);
            let is_marked = changed.is_some_and(|at| at.elapsed() < MARKED_FOR);
            let mut row = overview::row(group, now);
            row.cells.insert(0, Text::new(if is_marked { "*" } else { "" }, Tone::Title));
            row
        });
        let mut lines = Table { heading, rows: rows.collect(), notes_below: 2 }.lines(output);
        if lines.len() > room || groups.len() > room {
            lines.truncate(room.saturating_sub(1));
            lines.push(output.paint("... redis-failover status shows all of them", Tone::Quiet));
        }
        lines
    }

    /// The lines of the most recent events.
    fn event_lines(&self, room: usize, output: &Output) -> Vec<String> {
        let words = |change: &ShownChange| {
            let ShownChange { at, name, sentence, .. } = change;
            let at: String = at.to_string().chars().skip("2026-01-31T".len()).take(8).collect();
            wrapped(&format!("{at} {name}: {sentence}").into(), 0, output)
        };
        let lines: Vec<String> = self.recent_events.iter().flat_map(words).collect();
        lines[lines.len().saturating_sub(room)..].to_vec()
    }
}
