//! A client of ZooKeeper, for tests that look at what the nodes store or change it.

use serde_json::Value;
use zookeeper_client::{Acl, Client as ZkClient, CreateMode, Error as ZkError};

/// Asks a ZooKeeper as another program would.
pub struct Zk {
    runtime: tokio::runtime::Runtime,
    client: ZkClient,
}

impl Zk {
    pub fn connect(addrs: &str, login: Option<&str>) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("threads can be started");
        let mut connector = ZkClient::connector();
        if let Some(login) = login {
            connector = connector.with_auth("digest", login.as_bytes());
        }
        let client = runtime.block_on(connector.connect(addrs)).expect("it answers");
        Self { runtime, client }
    }

    pub fn get(&self, path: &str) -> Result<Vec<u8>, ZkError> {
        self.runtime.block_on(self.client.get_data(path)).map(|(value, _)| value)
    }

    pub fn json(&self, path: &str) -> Value {
        serde_json::from_slice(&self.get(path).expect("it is there")).expect("it is JSON")
    }

    pub fn set(&self, path: &str, value: &str) -> Result<(), ZkError> {
        self.runtime.block_on(self.client.set_data(path, value.as_bytes(), None)).map(drop)
    }

    pub fn delete(&self, path: &str) {
        self.runtime.block_on(self.client.delete(path, None)).expect("anybody may");
    }

    /// Deletes a tree in one transaction, like `deleteall` of ZooKeeper's own client.
    pub fn delete_all(&self, base: &str) -> Option<()> {
        let (mut paths, mut unlisted) = (Vec::new(), vec![base.to_owned()]);
        while let Some(path) = unlisted.pop() {
            unlisted.extend(self.children(&path).iter().map(|name| format!("{path}/{name}")));
            paths.push(path);
        }
        let mut writer = self.client.new_multi_writer();
        for path in paths.iter().rev() {
            writer.add_delete(path, None).expect("a path");
        }
        self.runtime.block_on(writer.commit()).ok().map(drop)
    }

    pub fn create(&self, path: &str, value: &str) {
        let options = CreateMode::Persistent.with_acls(zookeeper_client::Acls::anyone_all());
        let parent = path.rsplit_once('/').expect("a path").0;
        self.runtime.block_on(self.client.mkdir(parent, &options)).expect("it is writable");
        let created = self.runtime.block_on(self.client.create(path, value.as_bytes(), &options));
        created.expect("it is writable");
    }

    pub fn set_acl(&self, path: &str, acls: &[Acl]) {
        self.runtime.block_on(self.client.set_acl(path, acls, None)).expect("it is allowed");
    }

    pub fn children(&self, path: &str) -> Vec<String> {
        self.runtime.block_on(self.client.list_children(path)).expect("it is there")
    }
}
