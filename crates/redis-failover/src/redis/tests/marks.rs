//! The mark of a real LedisDB server, while the script of a client blocks all others.

use std::sync::Arc;
use std::time::Duration;

use failover_core::action::{Command, Keep};
use failover_core::event::{CommandResult, Event, Probed};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::common::ledisdb::block_scripts;
use super::common::{Options, PATIENCE, Server, ServerKind};
use super::guards::assert_refused;
use super::lent::LendingLoop;

/// A server whose script runs until the key `end` is set.
fn blocked_server() -> Server {
    let server = Server::start(ServerKind::Ledisdb, &Options::new());
    block_scripts(&server);
    server
}

async fn read_mark(driver: &mut LendingLoop) -> Option<Arc<str>> {
    driver.probe();
    loop {
        let (event, _) = driver.next().await;
        if let Event::Probed { outcome: Probed::Replied { facts, .. }, .. } = event {
            return facts.expect("it reports its state").run_id;
        } else if let Event::Ended { .. } = event {
            driver.probe();
        }
    }
}

async fn result_of(driver: &mut LendingLoop, command: Command) -> CommandResult {
    driver.order(1, None, command);
    loop {
        if let Event::Commanded { result, .. } = driver.next().await.0 {
            return result;
        }
    }
}

async fn assert_refuses_copy(driver: &mut LendingLoop, server: &Server) {
    let master = server.addr().parse().expect("an address");
    let copy = Command::Follow { master, master_run_id: None, keep: Keep::Nothing };
    assert_refused(
        &result_of(driver, copy).await,
        "has not answered the script that identifies it",
    );
}

async fn assert_marked_after_script(driver: &mut LendingLoop, server: &Server) {
    assert_eq!(read_mark(driver).await, None);
    server.cmd(&["SET", "end", "1"]);
    let marked = async { while read_mark(driver).await.is_none() {} };
    timeout(PATIENCE, marked).await.expect("the mark arrives");
    let mark = server.cmd(&["EVAL", "return redis_failover_mark", "0"]);
    assert_eq!(read_mark(driver).await, Some(mark.into()));
}

#[tokio::test]
async fn the_mark_arrives_when_the_script_ends() {
    let server = blocked_server();
    assert_marked_after_script(&mut LendingLoop::of(&server), &server).await;
}

#[tokio::test]
async fn until_then_the_server_can_be_promoted_but_not_erased() {
    let server = blocked_server();
    let mut driver = LendingLoop::of(&server);
    assert_eq!(read_mark(&mut driver).await, None);
    let promote = Command::Promote { run_id: None, at_least: None, fence: None };
    let result = result_of(&mut driver, promote).await;
    assert!(matches!(result, CommandResult::Done { .. }), "{result:?}");
    assert_refuses_copy(&mut driver, &server).await;
}

#[tokio::test]
async fn a_command_that_times_out_leaves_no_connection_without_a_mark() {
    let server = blocked_server();
    let mut driver = LendingLoop::of(&server);
    driver.command_timeout = Duration::from_secs(1);
    assert_refused(&result_of(&mut driver, Command::Part).await, "before the deadline");
    assert_marked_after_script(&mut driver, &server).await;
}

#[tokio::test]
async fn the_mark_is_asked_for_again_if_a_firewall_ends_the_waiting_connection() {
    let server = blocked_server();
    let firewall = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let mut driver = LendingLoop::at(firewall.local_addr().expect("it is bound").into());
    let (target, (opened, mut connections)) = (server.addr(), tokio::sync::mpsc::channel(8));
    tokio::spawn(async move {
        while let Ok((mut node, _)) = firewall.accept().await {
            let mut server = TcpStream::connect(&target).await.expect("it listens");
            let carry =
                tokio::spawn(async move { copy_bidirectional(&mut node, &mut server).await });
            opened.try_send(carry).expect("the node opens few connections");
        }
    });
    assert_eq!(read_mark(&mut driver).await, None);
    let waiting = connections.recv().await.expect("the first connection");
    waiting.abort();
    waiting.await.expect_err("it was open");

    assert_eq!(read_mark(&mut driver).await, None);
    assert_refuses_copy(&mut driver, &server).await;
    assert_marked_after_script(&mut driver, &server).await;
}
