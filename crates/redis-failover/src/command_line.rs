//! Commands in advice, written so that they can be pasted into a shell.

/// `redis-failover` with these arguments. The name of a group may contain characters that a shell would act on.
pub(crate) fn command_line(args: &[&str]) -> String {
    format!("redis-failover {}", quoted(args))
}

/// The words, with quotes around those that a shell would change.
pub(crate) fn quoted(words: &[&str]) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_.:@+".contains(c);
    let quote = |word: &&str| match !word.is_empty() && word.chars().all(is_plain) {
        true => (*word).to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    };
    words.iter().map(quote).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_each_argument_as_it_was() {
        assert_eq!(
            command_line(&["resume", "10.0.0.1:6379"]),
            "redis-failover resume 10.0.0.1:6379"
        );
        for name in ["[::1]:6379", "a;b", "$(echo)", "`echo`", "it's", "~", "*", "café"] {
            let line = command_line(&[name]).replace("redis-failover", "printf %s");
            let shell = std::process::Command::new("sh").args(["-c", &line]).output();
            assert_eq!(shell.expect("there is a shell").stdout, name.as_bytes(), "{line}");
        }
    }
}
