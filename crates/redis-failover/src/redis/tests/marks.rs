//! The mark of a real LedisDB server, while the script of a client blocks all others.

use std::io::Write as _;
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use failover_core::action::{Command, Keep};
use failover_core::event::{CommandResult, Event, Probed};
use tokio::time::timeout;

use super::common::{Options, PATIENCE, Server, ServerKind, wait_until};
use super::guards::assert_refused;
use super::lent::LendingLoop;

/// A server whose script runs until the key `end` is set.
fn blocked_server() -> Server {
    let server = Server::start(ServerKind::Ledisdb, &Options::new());
    let script =
        "print('begun') repeat os.execute('sleep 0.05') until ledis.call('EXISTS', 'end') == 1";
    let mut client = TcpStream::connect(server.addr()).expect("it listens");
    write!(client, "*3\r\n$4\r\nEVAL\r\n${}\r\n{script}\r\n$1\r\n0\r\n", script.len())
        .expect("it reads");
    wait_until("the script runs", PATIENCE, || server.log().contains("begun").then_some(()));
    server
}

async fn read_mark(driver: &mut LendingLoop) -> Option<Arc<str>> {
    driver.probe();
    loop {
        if let Event::Probed { outcome: Probed::Replied { facts, .. }, .. } = driver.next().await.0
        {
            return facts.expect("it reports its state").run_id;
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

    let master = server.addr().parse().expect("an address");
    let copy = Command::Follow { master, master_run_id: None, keep: Keep::Nothing };
    assert_refused(&result_of(&mut driver, copy).await, "a script blocks it");
}

#[tokio::test]
async fn a_command_that_times_out_leaves_no_connection_without_a_mark() {
    let server = blocked_server();
    let mut driver = LendingLoop::of(&server);
    driver.command_timeout = Duration::from_secs(1);
    assert_refused(&result_of(&mut driver, Command::Part).await, "before the deadline");
    assert_marked_after_script(&mut driver, &server).await;
}
