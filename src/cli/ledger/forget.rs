//! `stegcluster records forget`: erases a recipient's name.

use anyhow::Context as _;
use itertools::Itertools as _;
use stegcluster_api::erasure::{ForgetRequest, ForgetResponse};
use stegcluster_api::ident::counted;
use stegcluster_api::limits::SCRUB_TIMEOUT;
use stegcluster_api::record::Recipient;
use stegcluster_api::shell_word;
use stegcluster_config::original_list::{ForgottenPaths, OriginalList};

use crate::exit;
use crate::files::EscapedPath as _;
use crate::flags::servers::{ServersArgs, connect, require_quorum};
use crate::output;

/// Erase a recipient's name from every node's disk and from later backups
///
/// This cannot be undone. The recipient's mail address is erased with the name. If the name fits
/// several people, the command lists them, and erases nothing. A similar name, such as "Anna Berg
/// (Reuters)" for "Anna Berg", may be another person. If the command finds such names, it erases
/// only the name that you gave, lists up to ten of them, and exits with 1.
///
/// If an image's title contains the name or the whole address, that title is erased too. In other
/// recipients' records, this needs the name as a whole word: "anna" does not erase "savanna.jpg".
/// The records stay, without the name: `trace` still recognises the copies, and says that they were
/// made for an erased recipient. The command exits with 0 only after every member has confirmed
/// that its files no longer have the name. Earlier backups keep the name. Run this on the host of a
/// member.
///
/// Once all recipients of an image are erased, each node also deletes its reference of that image.
/// If an earlier version has left a list of your originals on this machine, the command removes
/// each path that contains the name from it. It deletes none of your files.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster records list --for anna
  stegcluster records forget --for anna")]
pub struct ForgetArgs {
    /// The recipient's whole name; case does not matter. `Name <address>` chooses one of
    /// several people, and `Name <>` the one without an address
    #[arg(long = "for", value_name = "NAME")]
    recipient: Recipient,
    /// Do not ask. Needed without a terminal
    #[arg(long, short)]
    yes: bool,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

/// Erases the name, and reports where it may remain.
pub fn run(servers: &ServersArgs, args: ForgetArgs) -> anyhow::Result<exit::Code> {
    let question = format!("This erases the name {} for ever. Continue?", args.recipient);
    anyhow::ensure!(
        args.yes || output::confirm(&question)?,
        "nothing was erased: this cannot be undone, so it needs --yes, or a yes on a terminal"
    );
    // Allow as long for the search as for the scrub.
    let timeout = SCRUB_TIMEOUT * 2;
    let cluster = servers.ledger_cluster()?;
    let client = connect(cluster.private_admin_servers()?, timeout);
    require_quorum(&client)?;
    let request = ForgetRequest { recipient: args.recipient, exact: false, preview: false };
    let response = client.with_attempt_timeout(timeout).forget(&request);
    let response = response.context("the erasure is not confirmed")?;
    output::reserve_stdout_for_json(args.json);
    output::emit_json(args.json, &response)?;
    if !response.namesakes.is_empty() {
        let choices = response.namesakes.iter().map(|it| format!("\n  --for {}", shell_word(it)));
        anyhow::bail!(
            "nothing was erased, because {} is the name of several people; repeat the command \
             with one of these:{}",
            request.recipient,
            choices.format("")
        );
    }
    if !args.json || is_without_match(&response) {
        output::print(&render(&response, &cluster.ledger_name()));
    }
    let erased = response.erased.as_ref().unwrap_or(&request.recipient);
    let paths = match OriginalList::of_this_user() {
        Some(list) => list.forget(erased),
        None => Ok(ForgottenPaths::default()),
    };
    match &paths {
        Ok(paths) => output::print(&render_paths(paths)),
        Err(error) => output::error(&format!(
            "the list of originals may have the name: {error:#}; fix that, and repeat this command \
             with --for {}",
            shell_word(erased.as_str())
        )),
    }
    // By the next attempt, the plain name may select a namesake.
    let selector = response.erased.as_ref().map(Recipient::selector);
    let with = selector.map(|it| format!(" with --for {}", shell_word(&it))).unwrap_or_default();
    for (node, reason) in &response.unconfirmed {
        output::error(&format!(
            "{node} may still have the name: it {reason}; fix that, and repeat this command{with}"
        ));
    }
    if !response.ids_with_name.is_empty() {
        output::error(&format!(
            "the name remains in record ids, which cannot be erased: {}; keep names out of \
             idempotency keys",
            response.ids_with_name.iter().join(", ")
        ));
    }
    if !response.similar.is_empty() {
        let more = if response.more_similar { ", and more with other spellings" } else { "" };
        output::warning(&format!(
            "a similar title or recipient was kept: {}{more}; if `records get ID` shows the same \
             person, repeat this command with that spelling, and with 'Name <>' for no address",
            response.similar.iter().join(", ")
        ));
    }
    Ok(if response.complete && paths.is_ok() { exit::OK } else { exit::FAILED })
}

fn is_without_match(response: &ForgetResponse) -> bool {
    response.recipients == 0 && response.titles == 0
}

fn render(response: &ForgetResponse, ledger: &str) -> String {
    let ForgetResponse { recipients, titles, .. } = response;
    if is_without_match(response) {
        let earlier = if response.complete { ". No earlier erasure is pending" } else { "" };
        return format!(
            "nothing was erased: no record has this name in {ledger}. It was erased before, or is \
             spelled differently{earlier}\n"
        );
    }
    let address = response.erased.as_ref().and_then(Recipient::address);
    let with = address.map(|it| format!(" and the address {it}")).unwrap_or_default();
    let mut text = format!("erased the name{with}: recipients {recipients}, titles {titles}\n");
    if response.complete {
        text +=
            "every member has rewritten its files; replace earlier backups, which keep the name\n";
    }
    text
}

fn render_paths(paths: &ForgottenPaths) -> String {
    let mut text = String::new();
    if paths.dropped > 0 {
        text += &format!(
            "dropped {} with the name from your list of originals on this machine; the lists of \
             other senders remain\n",
            counted(paths.dropped, "path")
        );
    }
    if let Some(example) = paths.similar.first() {
        text += &format!(
            "your list of originals keeps {} that may spell the name differently, such as {}\n",
            counted(paths.similar.len(), "path"),
            example.escaped()
        );
    }
    text
}
