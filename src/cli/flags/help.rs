//! Lists the commands in groups in the top-level help.

use std::fmt::Write as _;

use clap::Command;

/// The heading of the flags that say which nodes to use, and how to authenticate.
pub const CONNECTION: &str = "Connection options";

/// The heading of each group, and its commands in the order of the help. `healthcheck` is for
/// containers, so only the manual and the help of `status` name it.
const GROUPS: [(&str, &[&str]); 3] = [
    (
        "Cluster",
        &[
            "serve",
            "stop",
            "status",
            "kill-leader",
            "bench",
            "failover-drill",
            "members",
            "transfer-leader",
            "recover",
            "start-over",
        ],
    ),
    ("Image", &["embed", "extract", "reader", "capacity", "mark", "trace"]),
    ("Ledger", &["init", "use", "records", "keys", "backup"]),
];

/// Replaces the list of subcommands in the help of `root`. Clap itself has only one heading for
/// them.
pub fn grouped(root: Command) -> Command {
    let style = *root.get_styles().get_header();
    let width = root.get_subcommands().map(|it| it.get_name().len()).max().unwrap_or_default();
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n\n");
    for (heading, names) in GROUPS {
        let _ = writeln!(template, "{style}{heading} commands:{style:#}");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let name = command.get_name();
            let bold = root.get_styles().get_literal();
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(template, "  {bold}{name:width$}{bold:#}  {about}");
        }
        template.push('\n');
    }
    root.help_template(format!("{template}{style}Options:{style:#}\n{{options}}{{after-help}}"))
}

#[cfg(test)]
mod tests {
    use itertools::Itertools as _;

    use super::*;
    use crate::reference::public_command;

    #[test]
    fn every_command_is_in_one_group() {
        let root = public_command();
        let commands = root.get_subcommands().map(Command::get_name).sorted().collect_vec();
        let listed =
            GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).chain(["healthcheck"]);
        assert_eq!(listed.sorted().collect_vec(), commands);
    }
}
