//! The faults that last for minutes, during which the cell must serve. The storm ends them.

mod connecting;
mod dns;
mod false_alarms;
mod hung;
mod leases;
mod links;
mod partitions;
mod priorities;

use crate::storm::Fault;

pub(super) fn all() -> Vec<Box<dyn Fault>> {
    let mut all = drawn();
    all.push(Box::new(false_alarms::FalseAlarms));
    all.push(Box::new(priorities::Preferred));
    all.push(Box::new(priorities::Random));
    all.push(Box::new(leases::SlowRenewals));
    all.push(Box::new(leases::ShortOutages));
    all.push(Box::new(leases::FrequentElections));
    all
}

/// Those from which a seed draws. One more would give the seeds that once failed other faults.
pub(super) fn drawn() -> Vec<Box<dyn Fault>> {
    vec![
        Box::new(connecting::FalseRefusals),
        Box::new(connecting::SlowHandshakes),
        Box::new(dns::FailingLookups),
        Box::new(dns::SilentAddress),
        Box::new(dns::SlowLookups),
        Box::new(dns::SwappedAddresses),
        Box::new(dns::WrongLookups),
        Box::new(hung::HungDisk),
        Box::new(hung::HungProcess),
        Box::new(links::DistantLeader),
        Box::new(links::LargePacketsDropped),
        Box::new(links::Lossy),
        Box::new(links::Slow),
        Box::new(links::WideArea),
        Box::new(partitions::OneWay),
        Box::new(partitions::Partial),
        Box::new(partitions::Scattered),
    ]
}
