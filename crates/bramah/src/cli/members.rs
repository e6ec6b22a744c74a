//! `bramah member`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::path::parse_path;
use crate::input;

/// `bramah member …`. Every change is safe to repeat.
#[derive(Debug, Subcommand)]
pub enum MemberCommand {
    /// List the members
    #[command(visible_alias = "list")]
    Ls,
    /// Add a replica as a learner. Start it with --join, add it here, and promote it once it has caught up
    Add {
        /// An ID that the cell has never used, and the addresses, such as 4=10.0.0.4:7502/10.0.0.4:7501
        #[arg(value_name = "ID=PEERS/CLIENTS", value_parser = input::member)]
        member: input::MemberAddresses,
        /// Let it replace a voter that has been dead for `replace_after`, without waiting for you
        #[arg(long)]
        spare: bool,
    },
    /// Promote learners to voters once they have caught up
    Promote(MemberIds),
    /// Demote voters to learners, which do not vote
    Demote(MemberIds),
    /// Remove members permanently; their IDs cannot be reused
    #[command(visible_alias = "rm")]
    Remove(MemberIds),
    /// Transfer a member's vote to another replica, and remove the member
    Replace {
        /// The member to remove
        #[arg(value_name = "OLD", value_parser = input::number)]
        old: u64,
        /// The replacement: a member ID, or ID=PEERS/CLIENTS to add it first
        #[arg(value_name = "NEW", value_parser = parse_new_member)]
        new: NewMember,
    },
    /// Change the addresses of a member
    SetAddress {
        /// The member ID and the new addresses, such as 3=10.0.0.9:7502/10.0.0.9:7501
        #[arg(value_name = "ID=PEERS/CLIENTS", value_parser = input::member)]
        member: input::MemberAddresses,
    },
    /// Make exactly these members the voters, in one joint change; all others become learners
    Voters(MemberIds),
    /// Keep spares from replacing voters during maintenance
    SuspendSpares {
        /// How long from now, such as 2h; 0s ends a suspension
        #[arg(value_name = "DURATION", value_parser = input::duration)]
        time: Duration,
    },
    /// Start a new cell from one replica's data after a majority is permanently lost
    ///
    /// First make sure that the lost replicas stay down, and stop the surviving one. The command shows what data the
    /// replica has, and changes nothing until you type the cell name.
    Recover(RecoverArgs),
}

/// `bramah member recover`.
#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// The data folder of a replica that is not running
    #[arg(long, env = "BRAMAH_DATA", value_parser = parse_path())]
    pub data: PathBuf,
    /// Name of the cell; only used if the file `identity` in the folder is lost
    #[arg(long, value_name = "NAME", value_parser = super::snapshot::parse_cell)]
    pub cell: Option<String>,
    /// How long the new cell grants no locks, because clients of the old one may still hold them [default: 2m]
    #[arg(long, value_parser = input::duration)]
    pub lock_delay: Option<Duration>,
    /// Do not ask for confirmation; for scripts
    #[arg(long)]
    pub yes: bool,
}

/// Members.
#[derive(Debug, Args)]
pub struct MemberIds {
    /// The member IDs
    #[arg(value_name = "ID", required = true, value_parser = input::number)]
    pub ids: Vec<u64>,
}

/// The replica that takes the place of another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewMember {
    /// The replica ID.
    pub id: u64,
    /// Its addresses, if it is not a member yet.
    pub addresses: Option<input::MemberAddresses>,
}

fn parse_new_member(text: &str) -> Result<NewMember, String> {
    if !text.contains('=') {
        return Ok(NewMember { id: input::number(text)?, addresses: None });
    }
    let member = input::member(text)?;
    Ok(NewMember { id: member.id, addresses: Some(member) })
}
