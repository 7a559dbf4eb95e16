//! Finds variables of the environment that look like settings and are none.
//!
//! They cannot be refused like unknown flags: the environment is shared with commands, and others add to it.

use std::ffi::OsString;

use crate::config::Setting;

const PREFIX: &str = "REDIS_FAILOVER_";
/// Variables that are not settings, and that a node or the commands beside it read.
const OTHERS: [&str; 8] =
    ["CONFIG", "SENTINEL", "FAULT", "NODES", "TOKEN_FILE", "CA_FILE", "CERT_FILE", "KEY_FILE"];

/// A warning if some of these names of variables begin with `REDIS_FAILOVER_`, but have no effect on a node.
pub fn unused_variables_warning(names: impl IntoIterator<Item = OsString>) -> Option<String> {
    let is_unused = |name: &String| {
        let Some(key) = name.strip_prefix(PREFIX) else { return false };
        // Kubernetes sets these for each Service whose name begins with redis-failover.
        let is_of_service =
            key.ends_with("SERVICE_HOST") || key.split('_').any(|word| word == "PORT");
        !is_of_service
            && !OTHERS.contains(&key)
            && !Setting::all().any(|setting| setting.environment() == *name)
    };
    let names = names.into_iter().filter_map(|name| name.into_string().ok());
    let unused: Vec<String> = names.filter(is_unused).collect();
    (!unused.is_empty()).then(|| {
        format!(
            "these variables of the environment are not settings, and are ignored: {}; see --help",
            unused.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_nothing_reads_are_reported() {
        let warning = |keys: &[&str]| {
            unused_variables_warning(keys.iter().map(|key| format!("{PREFIX}{key}").into()))
        };
        let used = ["MASTERS", "REDIS_PASSWORD", "NODES", "PORT_11000_TCP_ADDR", "SERVICE_HOST"];
        assert_eq!(warning(&used), None);
        let said = warning(&["MASTER", "ADDR", "SENTINEL_PASSWORD"]).expect("two are unused");
        assert!(
            said.contains("REDIS_FAILOVER_MASTER, REDIS_FAILOVER_SENTINEL_PASSWORD;"),
            "{said}"
        );
    }
}
