//! A guard inside another program: this process itself watches and replaces masters.
//!
//! ```sh
//! cargo run -p redis-failover --example embed -- 127.0.0.1:6379
//! ```
//!
//! It prints what the guard sees and does, and ends with Ctrl-C.

#![expect(clippy::print_stdout, reason = "an example shows what it is told")]

use std::error::Error;
use std::time::Duration;

use redis_failover::config::Config;
use redis_failover::policy::Policy;
use redis_failover::{Guard, Verdict};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::broadcast::error::RecvError;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let masters: Result<Vec<_>, _> = std::env::args().skip(1).map(|text| text.parse()).collect();
    // The guard handles no signals; the host program does.
    let mut interrupt = signal(SignalKind::interrupt())?;
    let config = Config {
        // No HTTP: this program publishes the master's address in its own way.
        addr: None,
        masters: masters?,
        policy: Policy { check_interval: Duration::from_millis(100), ..Policy::default() },
        ..Config::default()
    };
    let builder = Guard::builder(config)
        // Called before a failover is decided. The group has no master meanwhile, so return
        // quickly. Only a veto stops the failover; an error, a panic or a timeout does not.
        .before_failover(|plan| async move {
            println!("{}: may {} replace {}?", plan.group, plan.candidate, plan.old_master);
            if plan.group.to_string().starts_with("do-not-touch") {
                return Ok(Verdict::Veto("this group is moved by hand".to_owned()));
            }
            Ok(Verdict::Allow)
        })
        // Called after the new master was verified and recorded. Update a proxy here. Of two
        // changes of one group, the one with the higher epoch is newer.
        .after_failover(|change| async move {
            println!("{}: {} is the master now", change.group, change.new_master);
            Ok(())
        });
    // Every relevant event arrives as a notice: `what` is for programs, and `sentence` is for
    // people.
    let mut notices = builder.subscribe();
    let guard = builder.start().await?;
    println!("guarding {:?}", guard.masters());

    loop {
        tokio::select! {
            notice = notices.recv() => match notice {
                Ok(notice) => println!("{}: {}", notice.group, notice.sentence),
                Err(RecvError::Lagged(missed)) => println!("{missed} notices were missed"),
                Err(RecvError::Closed) => break,
            },
            _ = interrupt.recv() => break,
        }
    }
    // Stopping the guard does not change the servers.
    guard.stop().await;
    Ok(())
}
