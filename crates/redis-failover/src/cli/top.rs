//! `redis-failover top`: all groups as they are now, the worst first, with recent events below.

mod picture;

use std::io;
use std::pin::pin;
use std::time::Duration;

use clap::{ArgMatches, Command};
use crossterm::event::{Event as Input, EventStream, KeyCode, KeyEventKind, KeyModifiers};
use futures_util::stream::{Stream, StreamExt as _, unfold};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout_at};

use super::answers::{ReadMetadata, ShownCluster};
use super::events::{EventSource, ServerSentEvent};
use super::nodes::{self, Nodes};
use super::output::{self, Output};
use super::screen::Screen;
use super::{Environment, Exit, Failure, Job, Parsed};
use crate::config::ConfigError;
use picture::Picture;

/// How often the screen may change.
const DRAW_INTERVAL: Duration = Duration::from_millis(250);
/// How often the nodes are asked who leads.
const CLUSTER_INTERVAL: Duration = Duration::from_secs(5);
/// The pause before the next attempt to reach a node.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn command() -> Command {
    Command::new("top")
        .about("Shows all groups live, the worst first, and what happens to them")
        .after_help("Press q or Ctrl-C to quit. With --format json it prints one event per line.")
        .args(nodes::args())
        .arg(output::arg())
}

pub(super) fn read(
    matches: &ArgMatches,
    environment: Environment<'_>,
) -> Result<Parsed, ConfigError> {
    let nodes = Nodes::read(matches, environment)?;
    let output = Output::read(matches, environment);
    Ok(Parsed::Job(Job::with_output(output, async move |output: &Output| {
        // Errors at the start are printed before the terminal switches to full-screen mode.
        let cluster = ShownCluster::find_leader(&nodes).await?;
        if output.json {
            return print(&nodes, output).await;
        }
        if output.width.is_none() {
            return Err(Failure::new(
                Exit::BadCall,
                "top needs a terminal: use status --watch, or --format json",
            ));
        }
        let lost = |error: io::Error| {
            Failure::new(Exit::NotAsked, format!("the terminal cannot be used: {error}"))
        };
        show(&nodes, cluster, output.clone()).await.map_err(lost)?;
        Ok(Exit::Done)
    })))
}

/// Prints events until the node stops or the output is closed.
async fn print(nodes: &Nodes, output: &Output) -> Result<Exit, Failure> {
    let mut events = EventSource::open(nodes).await?;
    loop {
        let event = events.next().await.map_err(|why| Failure::new(Exit::NotAsked, why))?;
        if !output.print(&event.data) {
            return Ok(Exit::Done);
        }
    }
}

async fn show(
    nodes: &Nodes,
    cluster: ReadMetadata<ShownCluster>,
    mut output: Output,
) -> io::Result<()> {
    let mut picture = Picture::new(cluster);
    let mut news = pin!(updates(nodes));
    let mut hangup = signal(SignalKind::hangup())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut draw = interval(DRAW_INTERVAL);
    draw.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut screen = Screen::open()?;
    let mut keys = EventStream::new();
    let (columns, mut height) = Screen::size()?;
    output.width = Some(columns);
    loop {
        tokio::select! {
            Some(news) = news.next() => picture.apply(news),
            input = keys.next() => match input {
                Some(Ok(Input::Resize(columns, lines))) => {
                    (output.width, height) = (Some(columns.into()), lines.into());
                    screen.invalidate()?;
                }
                Some(Ok(input)) if !is_quit_key(&input) => {}
                Some(Err(error)) => return Err(error),
                _ => return Ok(()),
            },
            _ = hangup.recv() => return Ok(()),
            _ = terminate.recv() => return Ok(()),
            _ = draw.tick() => screen.draw(picture.lines(height, &output))?,
        }
    }
}

fn is_quit_key(input: &Input) -> bool {
    let Input::Key(key) = input else { return false };
    let is_control = key.modifiers.contains(KeyModifiers::CONTROL);
    let leaves = key.code == KeyCode::Esc
        || matches!(key.code, KeyCode::Char('q' | 'Q'))
        || is_control && matches!(key.code, KeyCode::Char('c' | 'd'));
    leaves && key.kind != KeyEventKind::Release
}

/// An update for the screen.
enum ScreenUpdate {
    /// The current nodes.
    Cluster(ReadMetadata<ShownCluster>),
    /// Something that happened to a group, or all groups.
    Event(ServerSentEvent),
    /// No node sends events; contains the reason.
    Lost(String),
}

/// Listens to the node that leads, or to another one while it cannot be reached, for ever.
fn updates(nodes: &Nodes) -> impl Stream<Item = ScreenUpdate> {
    let begin = (None::<EventSource>, Instant::now() + CLUSTER_INTERVAL);
    unfold(begin, async move |(events, asked_again_at)| {
        let Some(mut events) = events else {
            let why = match EventSource::with_updates(nodes).await {
                Ok(mut events) => match events.next().await {
                    Ok(event) => {
                        return Some((ScreenUpdate::Event(event), (Some(events), asked_again_at)));
                    }
                    Err(why) => why,
                },
                Err(failure) => failure.message,
            };
            sleep(RETRY_INTERVAL).await;
            return Some((ScreenUpdate::Lost(why), (None, Instant::now())));
        };
        match timeout_at(asked_again_at, events.next()).await {
            Ok(Ok(event)) => {
                return Some((ScreenUpdate::Event(event), (Some(events), asked_again_at)));
            }
            // Another node may lead now.
            Ok(Err(why)) => return Some((ScreenUpdate::Lost(why), (None, Instant::now()))),
            Err(_) => {}
        }
        let cluster = ShownCluster::find_leader(nodes).await;
        let again_at = Instant::now() + CLUSTER_INTERVAL;
        Some(match cluster {
            // Only the leader knows why nothing is done.
            Ok(cluster) => {
                let is_from_leader = cluster.leader.as_ref() == Some(&cluster.node);
                let stays = !is_from_leader || nodes.is_first(&events.node);
                (ScreenUpdate::Cluster(cluster), (stays.then_some(events), again_at))
            }
            Err(failure) => (ScreenUpdate::Lost(failure.message), (Some(events), again_at)),
        })
    })
}
