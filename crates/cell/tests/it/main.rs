//! Tests of the cell from outside.

mod archive;
mod availability;
mod backups;
mod comparison;
mod cut;
mod duties;
mod following;
mod forwarding;
mod founding;
mod fuzz;
mod health;
mod histories;
mod late_answers;
mod links;
mod membership;
mod outages;
mod paused;
mod released;
mod repair;
mod replication;
mod slow_disks;
mod snapshots;
mod stopping;
mod storage;
mod trio;
mod versions;
