//! Shows what a command will do, and asks before anything is changed.

use std::io::{BufRead as _, IsTerminal as _, Write as _};

use clap::{Arg, ArgAction, ArgMatches};

use super::output::{Output, Tone};
use super::table::{Text, wrapped};
use super::{Exit, Failure};

const YES: &str = "yes";
/// The beginning of each step of a plan.
const STEP: &str = "  - ";

/// Whether the user has to be asked.
#[derive(Clone, Copy, Debug)]
pub(super) struct Consent {
    is_given: bool,
}

/// The steps, and warnings, a sentence each.
#[derive(Clone, Debug, Default)]
pub(super) struct Preview {
    pub(super) title: String,
    pub(super) steps: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// The flag `--yes`.
pub(super) fn arg() -> Arg {
    Arg::new(YES).long(YES).short('y').action(ArgAction::SetTrue).help("do it without asking")
}

impl Consent {
    /// From the flag.
    pub(super) fn read(matches: &ArgMatches) -> Self {
        Self { is_given: matches.get_flag(YES) }
    }

    /// Whether the user does not have to be asked.
    pub(super) fn is_given(self) -> bool {
        self.is_given
    }

    /// Shows the plan, and returns `Ok` if the user agrees.
    ///
    /// Everything is written to standard error, so that standard output has only the result of the command.
    ///
    /// # Errors
    /// If the user does not agree, or there is no terminal to ask.
    pub(super) fn ask(self, plan: &Preview, output: &Output) -> Result<(), Failure> {
        if self.is_given {
            return Ok(());
        }
        confirm(&plan.render(output))
    }
}

fn confirm(plan: &str) -> Result<(), Failure> {
    let mut shown = std::io::stderr();
    let _ = writeln!(shown, "{plan}");
    if !std::io::stdin().is_terminal() || !shown.is_terminal() {
        return Err(Failure::new(
            Exit::Refused,
            "nothing was changed: there is no terminal to ask for confirmation; add --yes to do it without asking",
        ));
    }
    let _ = write!(shown, "Continue? [y/N] ");
    let mut said = String::new();
    let _ = std::io::stdin().lock().read_line(&mut said);
    match said.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::new(Exit::Refused, "nothing was changed")),
    }
}

impl Preview {
    pub(super) fn render(&self, output: &Output) -> String {
        let mut lines = wrapped(&Text::new(&self.title, Tone::Title), 0, output);
        for step in &self.steps {
            let mut step = wrapped(&step.into(), STEP.len(), output);
            step[0].replace_range(..STEP.len(), STEP);
            lines.extend(step);
        }
        for warning in &self.warnings {
            let warning = Text::new(format!("warning: {warning}"), Tone::Warning);
            lines.extend(wrapped(&warning, 0, output));
        }
        lines.join("\n")
    }
}
