//! `bramah mirror`: manages read-only copies of data in other cells.

use std::io::{IsTerminal, stderr, stdin};
use std::time::Duration;

use bramah_client::{
    Client, Code, Follower, MirrorComparison, MirrorSide, MirrorState, MirrorStatus, Mirrored, Promotion,
};
use serde_json::{Value, json};

use crate::cli::{Consent, DiffSide, DiscardArgs, MirrorCommand, MirrorName, Shared};
use crate::command::helpers::connect::{client, status_builder};
use crate::command::helpers::table;
use crate::input;
use crate::numbers::{since, with_noun, with_separators};
use crate::output::{Failure, Printer};

/// How long `bramah status` waits for the mirrors.
const STATUS_LIMIT: Duration = Duration::from_secs(2);

/// Runs the command.
pub async fn run(shared: &Shared, command: MirrorCommand) -> Result<(), Failure> {
    let client = client(shared).await?;
    let answer = answer(&client, command).await;
    client.close().await;
    let (text, json) = answer?;
    Printer { json: shared.is_json() }.answer(text, json)
}

/// Adds the mirrors to the output of `bramah status`. In JSON they are null if the leader does not tell them.
pub(crate) async fn add_to_status(
    shared: &Shared,
    leader: Option<&str>,
    text: &mut String,
    json: &mut Value,
) {
    let asking = async {
        let builder = status_builder(shared).addresses(leader?).deadline(shared.timeout.min(STATUS_LIMIT));
        let client = builder.without_session().await.ok()?;
        tokio::try_join!(client.mirrors(), client.followers()).ok()
    };
    let (mirrors, followers) = asking.await.unzip();
    json["followers"] = json!(followers);
    if let Some(followers) = followers.filter(|followers| !followers.is_empty()) {
        *text += &format!("\n{}", mirrored_by(&followers));
    }
    json["mirrors"] = json!(mirrors);
    if let Some(mirrors) = mirrors.filter(|mirrors| !mirrors.is_empty()) {
        *text += &format!("\n\n{}", list(&mirrors));
    }
}

async fn answer(client: &Client, command: MirrorCommand) -> Result<(String, Value), Failure> {
    let named = |MirrorName { target, keys }| scope(target, keys);
    let status = match command {
        MirrorCommand::Add { source, target, from, keys } => {
            let (cell, source) = source_of(source, from, keys)?;
            let target = target.map_or_else(|| Ok(source.clone()), |target| scope(target, keys))?;
            first_copy(client, client.add_mirror(&cell, &source, &target).await?).await?
        }
        MirrorCommand::Resync(DiscardArgs { mirror, consent }) => {
            let target = named(mirror)?;
            if let Some(preview) = confirm_loss(client, &target, Loss::Difference, consent).await? {
                return Ok(preview);
            }
            first_copy(client, client.resync_mirror(&target).await?).await?
        }
        MirrorCommand::Resume(DiscardArgs { mirror, consent }) => {
            let target = named(mirror)?;
            return match confirm_resuming(client, &target, consent).await? {
                Some(preview) => Ok(preview),
                None => resume(client, &target).await,
            };
        }
        MirrorCommand::Pause(mirror) => {
            let status = client.pause_mirror(&named(mirror)?).await?;
            return Ok((format!("{}: {}", status.target, status.trouble), json!(status)));
        }
        MirrorCommand::Switch(mirror) => {
            let target = named(mirror)?;
            let reversed = client.switch_mirror(&target).await?;
            return Ok((
                format!("{target} is writable in this cell, and its former source mirrors it"),
                json!(reversed),
            ));
        }
        MirrorCommand::Diff { mirror, source, from, side } => {
            let side = side.map(|side| match side {
                DiffSide::Here => MirrorSide::Here,
                DiffSide::There => MirrorSide::Source,
                DiffSide::Both => MirrorSide::Both,
            });
            let source = source.or(from.as_ref().map(|_| mirror.target.clone()));
            let source = source.map(|source| source_of(source, from, mirror.keys)).transpose()?;
            let source = source.as_ref().map(|(cell, scope)| (cell.as_str(), scope));
            let comparison = client.list_differences(&named(mirror)?, source, side).await?;
            return Ok((compared(&comparison, side), json!(comparison)));
        }
        MirrorCommand::Wait { mirror, revision } => {
            client.wait_for_mirror(&named(mirror)?, revision.unwrap_or(0)).await?
        }
        MirrorCommand::List => {
            let (mirrors, followers) = tokio::try_join!(client.mirrors(), client.followers())?;
            return Ok((
                list(&mirrors) + &mirrored_by(&followers),
                json!({ "mirrors": mirrors, "followers": followers }),
            ));
        }
        MirrorCommand::Promote { mirror, dry_run, lock_delay } => {
            let target = named(mirror)?;
            let promotion = match lock_delay {
                _ if dry_run => client.preview_promotion(&target).await?,
                Some(delay) => client.promote_mirror_with_lock_delay(&target, delay).await?,
                None => client.promote_mirror(&target).await?,
            };
            let mut text = promoted(&promotion, dry_run);
            if client.status().await.is_ok_and(|status| status.cell_version < 6) {
                text += "\nbefore cell version 6 it moves no numbers and delays no locks, so stop all clients of the source";
            } else if !dry_run && let Some(wait) = crate::command::helpers::wording::lock_wait(lock_delay) {
                text += &format!("\nit {wait}");
            }
            return Ok((text, json!(promotion)));
        }
        MirrorCommand::Remove(DiscardArgs { mirror, consent }) => {
            let target = named(mirror)?;
            if let Some(preview) = confirm_loss(client, &target, Loss::All, consent).await? {
                return Ok(preview);
            }
            let deleted = client.remove_mirror(&target).await?;
            let text =
                format!("removed the mirror at {target} with {}", with_noun(deleted, nouns(&target).0));
            return Ok((text, json!({ "target": target, "deleted": deleted })));
        }
    };
    Ok((describe(&status), json!(status)))
}

/// What a command discards of a mirror.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Loss {
    All,
    /// What differs from the source, by `resync`.
    Difference,
    /// The same by `resume`.
    Arrears,
}

/// Says how much only the mirror has, and asks on a terminal. For a dry run, it returns the answer of the command.
async fn confirm_loss(
    client: &Client,
    target: &Mirrored,
    loss: Loss,
    consent: Consent,
) -> Result<Option<(String, Value)>, Failure> {
    let preview = client.preview_promotion(target).await?;
    let Promotion {
        mirror: MirrorStatus { cell, state, trouble, .. },
        differences,
        size,
        only_here,
        cycle,
        ..
    } = &preview;
    match loss {
        Loss::Difference | Loss::Arrears if !cycle.is_empty() => return Err(Failure::refused(cycle.clone())),
        Loss::Arrears if *state == MirrorState::Stopped => return Err(Failure::refused(trouble.clone())),
        _ => {}
    }
    let all = with_noun(*size, nouns(target).0);
    // Replicas of earlier releases count nothing.
    let has = if *size == 0 { format!("{target} may have data") } else { format!("{target} has {all}") };
    let text = match (differences, loss) {
        (None, _) => format!("{has}, which may be the only copy, because {}", not_compared(&preview)),
        (Some(0), Loss::All) if *size > 0 => format!("{has}, and {cell} has the same"),
        (Some(0), _) => format!("{target} does not differ from {cell}"),
        (Some(differences), _) => {
            let lacks = match *only_here {
                0 => String::new(),
                count => format!(", of which it lacks {}", with_separators(count)),
            };
            let differ = with_noun(*differences, nouns(target).0);
            format!("{has}, and {cell} differs in {differ}{lacks}; see `bramah mirror diff`")
        }
    };
    if consent.dry_run {
        return Ok(Some((text, json!(preview))));
    }
    if *differences != Some(0) {
        eprintln!("warning: {text}");
        if !consent.yes && stdin().is_terminal() && stderr().is_terminal() {
            eprint!("Discard what only this cell has? [y/N] ");
            let mut answer = String::new();
            if stdin().read_line(&mut answer).is_err()
                || !["y", "yes"].contains(&&*answer.trim().to_lowercase())
            {
                return Err(Failure::refused(format!("{target} was not changed")));
            }
        }
    }
    Ok(None)
}

fn not_compared(Promotion { mirror: MirrorStatus { cell, .. }, not_compared, .. }: &Promotion) -> String {
    // Replicas of earlier releases give no reason.
    let why = if not_compared.is_empty() { String::new() } else { format!(" ({not_compared})") };
    format!("{cell} could not be compared{why}")
}

/// Asks before [`resume`]. For a dry run, it returns the answer of the command.
pub(crate) async fn confirm_resuming(
    client: &Client,
    target: &Mirrored,
    consent: Consent,
) -> Result<Option<(String, Value)>, Failure> {
    confirm_loss(client, target, Loss::Arrears, consent).await
}

pub(crate) async fn resume(client: &Client, target: &Mirrored) -> Result<(String, Value), Failure> {
    let status = client.resume_mirror(target).await?;
    Ok((
        format!("{target} is resumed; `bramah mirror list` shows whether it follows {}", source(&status)),
        json!(status),
    ))
}

fn compared(comparison: &MirrorComparison, side: Option<MirrorSide>) -> String {
    let MirrorComparison { only_here, only_at_source, changed, first, .. } = comparison;
    let line = |(name, side): &(String, MirrorSide)| {
        let side = match side {
            MirrorSide::Here => "only here",
            MirrorSide::Source => "only there",
            _ => "differs",
        };
        format!("{side:<10}  {}\n", name.escape_debug())
    };
    let asked = match side {
        None => only_here + only_at_source + changed,
        Some(MirrorSide::Here) => *only_here,
        Some(MirrorSide::Source) => *only_at_source,
        Some(_) => *changed,
    };
    // Replicas of earlier releases list only the first names.
    let more = if asked > first.len() as u64 { "and more\n" } else { "" };
    match first.iter().map(line).collect::<String>() {
        _ if only_here + only_at_source + changed == 0 => "nothing differs".to_owned(),
        lines => format!(
            "{lines}{more}{only_here} only here, {only_at_source} only there, {changed} with other contents"
        ),
    }
}

fn scope(text: String, keys: bool) -> Result<Mirrored, Failure> {
    if keys {
        Ok(Mirrored::keys(text))
    } else {
        input::node(&text).map(Mirrored::Tree).map_err(Failure::usage)
    }
}

/// The source cell, and the scope within it.
fn source_of(text: String, from: Option<String>, keys: bool) -> Result<(String, Mirrored), Failure> {
    let qualified =
        text.strip_prefix("/ls/").filter(|_| !keys).map(|rest| rest.split_once('/').unwrap_or((rest, "")));
    match (qualified.filter(|(cell, _)| !cell.is_empty()), from.as_deref().map(input::bare)) {
        (Some((cell, _)), Some(from)) if from != cell => {
            Err(Failure::usage(format!("the source is in the cell {cell}, but --from names {from}")))
        }
        (Some((cell, path)), _) => Ok((cell.to_owned(), scope(format!("/{path}"), false)?)),
        (None, Some(cell)) => Ok((cell.to_owned(), scope(text, keys)?)),
        (None, None) => Err(Failure::usage(format!("{text:?} does not name the source cell"))
            .with_next("write /ls/CELL/PATH")),
    }
}

/// A large copy may take longer than the timeout, and goes on in the background.
async fn first_copy(client: &Client, added: MirrorStatus) -> Result<MirrorStatus, Failure> {
    match client.wait_for_mirror(&added.target, 0).await {
        Err(error) if error.code() == Code::DeadlineExceeded => Err(Failure::from(error).with_next(
            "the mirror exists and keeps trying; see `bramah mirror list`, or use `bramah mirror wait`",
        )),
        reached => Ok(reached?),
    }
}

fn source(MirrorStatus { cell, source, .. }: &MirrorStatus) -> String {
    match source {
        Mirrored::Tree(path) => format!("/ls/{cell}{}", path.trim_end_matches('/')),
        keys => format!("{keys} of {cell}"),
    }
}

fn describe(mirror: &MirrorStatus) -> String {
    format!("{} mirrors {} at revision {}", mirror.target, source(mirror), mirror.revision.unwrap_or(0))
}

/// A mirror without a revision may lack writes of any age. Its `age_ms` only says how long it has waited for a copy.
fn age_ms(mirror: &MirrorStatus) -> Option<u64> {
    mirror.revision.map(|_| mirror.age_ms)
}

/// Says which writes of its source a mirror may lack.
fn missing_writes(mirror: &MirrorStatus) -> String {
    match age_ms(mirror) {
        Some(age_ms) => {
            format!(
                "writes that it acknowledged in the last {} may be missing",
                since(age_ms.next_multiple_of(1_000))
            )
        }
        None => "any of its writes may be missing".to_owned(),
    }
}

/// A table, and below it why mirrors are not being updated.
fn list(mirrors: &[MirrorStatus]) -> String {
    let mut table = table::new(["mirror", "source", "state", "revision", "age"]);
    let mut troubles = String::new();
    for mirror in mirrors {
        let state = match mirror.state {
            MirrorState::Copying => "copying",
            MirrorState::Following => "following",
            MirrorState::Stopped => "stopped",
            MirrorState::Paused => "paused",
            _ => "interrupted",
        };
        let revision = mirror.revision.map_or("-".to_owned(), |revision| revision.to_string());
        let age = age_ms(mirror).map_or("-".to_owned(), since);
        table.add_row([mirror.target.to_string(), source(mirror), state.to_owned(), revision, age]);
        if !mirror.trouble.is_empty() {
            troubles += &format!("\n{}: {}", mirror.target, mirror.trouble);
        }
    }
    table.trim_fmt() + &troubles
}

/// A line for each cell that mirrors this one, each after a line break.
pub(crate) fn mirrored_by(followers: &[Follower]) -> String {
    let line = |Follower { cell, mirrors, listed, .. }: &Follower| {
        let what = Vec::from_iter(mirrors.iter().map(Mirrored::to_string)).join(", ");
        let what = if what.is_empty() { "data that you may not read" } else { &what };
        format!(
            "\nthe cell {cell}{} mirrors {what}",
            if *listed { "" } else { ", which is not listed here," }
        )
    };
    followers.iter().map(line).collect()
}

fn nouns(target: &Mirrored) -> (&'static str, &'static str) {
    if matches!(target, Mirrored::Tree(_)) { ("node", "ephemeral node") } else { ("key", "leased key") }
}

fn promoted(promotion: &Promotion, dry_run: bool) -> String {
    let Promotion { mirror, deleted, differences, differing, source_mirrors, .. } = promotion;
    let MirrorStatus { target, cell, .. } = mirror;
    let (is, deletes) = if dry_run { ("would become", "would delete") } else { ("is now", "deleted") };
    let revision =
        mirror.revision.map_or("no current copy".to_owned(), |revision| format!("revision {revision}"));
    let mut lines = vec![format!("{target} {is} writable, with {revision} of {}", source(mirror))];
    lines.push(match differences {
        None => format!("{}: {}", not_compared(promotion), missing_writes(mirror)),
        Some(0) if !source_mirrors.is_empty() => format!("{cell} has the same data"),
        Some(0) => {
            format!("nothing is missing, but {cell} still runs, and writes there will not arrive here")
        }
        Some(count) => {
            format!("{cell} still runs, and differs in {}:", with_noun(*count, nouns(target).0))
        }
    });
    lines.extend(differing.iter().map(|name| format!("  {}", name.escape_debug())));
    lines.extend((*differences > Some(differing.len() as u64)).then(|| "  and more".to_owned()));
    lines.extend(
        source_mirrors.iter().map(|upstream| {
            format!("{cell} itself mirrors {}: {}", source(upstream), missing_writes(upstream))
        }),
    );
    lines.extend(
        (*deleted > 0).then(|| format!("{deletes} {} of {cell}", with_noun(*deleted, nouns(target).1))),
    );
    lines.join("\n")
}
