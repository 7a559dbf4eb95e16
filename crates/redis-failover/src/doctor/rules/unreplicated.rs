//! Users and modules: clients depend on them, and replication does not copy them.

use super::super::answers::Answers;
use super::super::finding::{Code, Finding};
use super::{Case, cli, listed};

pub(super) fn users(case: &Case<'_>) -> Vec<Finding> {
    let Some(master) = case.master() else { return Vec::new() };
    let version = |answers: &Answers| {
        answers.server.as_ref().map(|server| (server.flavor, server.parsed_version()))
    };
    case.each(|addr, answers| {
        let (own, wanted) = (answers.users.as_ref()?, master.users.as_ref()?);
        let is_same_version = version(answers) == version(master);
        let differences = Vec::from_iter(wanted.iter().filter_map(|(name, wanted)| {
            let what = match own.get(name) {
                None => "is missing or off",
                Some(own) if !own.accepts_passwords_of(wanted) => "has other passwords",
                Some(own) if is_same_version && !own.has_rules_of(wanted) => "has other rules",
                Some(_) => return None,
            };
            Some(format!("{name:?} {what}"))
        }));
        (!differences.is_empty()).then(|| {
            let (differences, list) = (listed(&differences), cli(&case.group.master, "ACL LIST"));
            Finding::warning(
                Code::UsersDiffer,
                addr,
                format!(
                    "{addr} has other ACL users than the master ({differences}): their clients may be refused after a failover"
                ),
                format!(
                    "users are not replicated: read them with {list}, set them on every server with ACL SETUSER, and save \
                     them with ACL SAVE or CONFIG REWRITE"
                ),
            )
        })
    })
}

pub(super) fn modules(case: &Case<'_>) -> Vec<Finding> {
    let Some(master) = case.master() else { return Vec::new() };
    case.each(|addr, answers| {
        let missing = master.modules.as_ref()?.difference(answers.modules.as_ref()?);
        // Valkey 9.1 lists its Lua as a module. Older servers have it built in.
        let missing = Vec::from_iter(missing.filter(|name| *name != "lua"));
        let fix = match missing[..] {
            [name] if name == "vectorset" => {
                "it is a part of Redis 8: run that on every server before you store vector sets"
            }
            _ => {
                "add them to its configuration file with loadmodule; if they were used, restart it without its data files, \
                 so that it takes a full copy"
            }
        };
        let missing = listed(&Vec::from_iter(missing.iter().map(|name| format!("{name:?}"))));
        (!missing.is_empty()).then(|| {
            Finding::warning(
                Code::MissingModules,
                addr,
                format!(
                    "{addr} lacks modules of the master ({missing}): it cannot replicate their data, and their commands fail \
                     after a failover"
                ),
                fix,
            )
        })
    })
}
