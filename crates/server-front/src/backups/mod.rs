//! What the front ends share with scheduled backups: a backup as a stream, and the reports of the schedule.

mod pieces;
mod report;

pub use pieces::Pieces;
pub use report::TOPIC;
pub use report::{BackupReports, LeaderPart, LeaderReport};
