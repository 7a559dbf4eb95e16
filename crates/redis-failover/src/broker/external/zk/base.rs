//! Creates the base path in a ZooKeeper that other programs use too.

use std::path::Path;

use zookeeper_client::{Acl, Acls, Client, CreateMode, Error, Permission};

/// Creates the base with these rights, unless it exists. Missing parents get them only below a node that is closed already.
/// Elsewhere they stay open: by default, codis has its data below `/zk` too.
pub(super) async fn create(client: &Client, base: &str, acls: &[Acl]) -> Result<(), Error> {
    let (existing, is_open) = nearest_existing(client, base).await?;
    // Below a closed parent, ZooKeeper refuses even the attempt to create a node that exists.
    if existing == base {
        return Ok(());
    }
    if let Some(parent) = ancestors(base).nth(1).filter(|parent| is_open && *parent != existing) {
        client.mkdir(parent, &CreateMode::Persistent.with_acls(Acls::anyone_all())).await?;
    }
    client.mkdir(base, &CreateMode::Persistent.with_acls(Acls::new(acls))).await
}

/// The path or its nearest parent that exists, and whether everyone has all rights there.
async fn nearest_existing<'a>(client: &Client, path: &'a str) -> Result<(&'a str, bool), Error> {
    let is_open = |acl: &Acl| acl.scheme() == "world" && acl.permission().has(Permission::ALL);
    for path in ancestors(path) {
        match client.get_acl(path).await {
            Ok((acls, _)) => return Ok((path, acls.iter().any(is_open))),
            Err(Error::NoAuth) => return Ok((path, false)),
            Err(Error::NoNode) => {}
            Err(error) => return Err(error),
        }
    }
    Err(Error::NoNode)
}

/// The path, and then its parents up to `/`.
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    Path::new(path).ancestors().filter_map(Path::to_str)
}
