//! The addresses at which a client may find its cell, and what went wrong at each.

use std::fmt::Write;

use bramah_wire::v1;

/// The client remembers at most this many addresses, however many members a cell names.
const MOST: usize = 64;

/// The addresses that the application gave, and after them those that the cell named.
pub(crate) struct Addresses {
    known: Vec<KnownAddress>,
    current: usize,
    /// The index of the address that was tried last in search of a replica other than the current one.
    last_searched: usize,
    /// Grows whenever an address is left.
    departures: u64,
}

struct KnownAddress {
    address: String,
    /// The number of the replica that has this address; 0: unknown. A replica may have several addresses.
    replica: u64,
    error: Option<String>,
    /// The replica refused this client, and trying again later will not help.
    refused: bool,
    /// The value of `departures` when it was left; 0: not since a session was opened.
    left: u64,
    /// The cell named the address; the application did not.
    named_by_cell: bool,
}

impl Addresses {
    /// `given` has at least one address. `first` is the index of the one to try first, and may be greater than their
    /// number.
    pub(crate) fn new(given: Vec<String>, first: usize) -> Self {
        let mut addresses =
            Self { known: Vec::with_capacity(given.len()), current: 0, last_searched: 0, departures: 0 };
        for address in given {
            addresses.learn(&address, 0);
        }
        addresses.known.iter_mut().for_each(|known| known.named_by_cell = false);
        addresses.current = first % addresses.known.len();
        addresses
    }

    /// Adds an address unless it is known. `replica` is the replica that has it, or 0.
    pub(crate) fn learn(&mut self, address: &str, replica: u64) {
        if let Some(known) = self.known.iter_mut().find(|known| known.address == address) {
            known.replica = if replica == 0 { known.replica } else { replica };
        } else if !address.is_empty() && self.known.len() < MOST {
            self.known.push(KnownAddress {
                address: address.to_owned(),
                replica,
                error: None,
                refused: false,
                left: 0,
                named_by_cell: true,
            });
        }
    }

    /// Takes over the addresses of the cell's present members. Addresses that only the cell had named are forgotten
    /// if they are no member's any more, except the one in use.
    pub(crate) fn update_members(&mut self, members: &[v1::Member]) {
        let current = self.current().to_owned();
        let is_member =
            |known: &KnownAddress| members.iter().any(|member| member.client_address == known.address);
        self.known.retain(|known| !known.named_by_cell || known.address == current || is_member(known));
        self.current = self.known.iter().position(|known| known.address == current).unwrap_or(0);
        members.iter().for_each(|member| self.learn(&member.client_address, member.replica));
    }

    /// The address that is in use, or the next one to try.
    pub(crate) fn current(&self) -> &str {
        &self.known[self.current].address
    }

    /// The address at this index.
    pub(crate) fn get(&self, index: usize) -> &str {
        &self.known[index].address
    }

    /// Goes on to the next address that it has not left yet, or else to the one that it left longest ago.
    pub(crate) fn advance(&mut self) {
        self.note_departure();
        let following = (1..=self.known.len()).map(|step| (self.current + step) % self.known.len());
        self.current = following.min_by_key(|index| self.known[*index].left).unwrap_or(0);
    }

    /// Goes on to [`Addresses::other_replica`], or to the next address if there is none.
    pub(crate) fn leave_replica(&mut self) {
        let Some(other) = self.next_other(self.last_searched) else { return self.advance() };
        self.note_departure();
        self.current = other;
    }

    /// The other addresses of the same replica have to wait as well, but get their turn before this one.
    fn note_departure(&mut self) {
        let replica = self.known[self.current].replica;
        self.departures += 2;
        for known in
            self.known.iter_mut().filter(|known| known.left == 0 && replica != 0 && known.replica == replica)
        {
            known.left = self.departures - 1;
        }
        self.known[self.current].left = self.departures;
    }

    /// The address to try in search of a replica other than the current one.
    pub(crate) fn other_replica(&self) -> Option<&str> {
        self.next_other(self.last_searched).map(|other| &*self.known[other].address)
    }

    /// All addresses that may lead to another replica, beginning with [`Addresses::other_replica`].
    pub(crate) fn other_replicas(&self) -> Vec<String> {
        self.others_after(self.last_searched).map(|other| self.known[other].address.clone()).collect()
    }

    /// Makes [`Addresses::other_replica`] return another address the next time, if there is one.
    pub(crate) fn advance_search(&mut self) {
        self.last_searched = self.next_other(self.last_searched).unwrap_or(0);
    }

    fn next_other(&self, index: usize) -> Option<usize> {
        self.others_after(index).next()
    }

    fn others_after(&self, index: usize) -> impl Iterator<Item = usize> {
        let own = &self.known[self.current];
        let count = self.known.len();
        let is_other = move |other: usize| {
            other != self.current && (own.replica == 0 || self.known[other].replica != own.replica)
        };
        (1..=count).map(move |step| (index + step) % count).filter(move |other| is_other(*other))
    }

    /// `address` is in use from now on. `replica` is the replica that has it, or 0.
    pub(crate) fn set_current(&mut self, address: &str, replica: u64) {
        self.learn(address, replica);
        if let Some(index) = self.known.iter().position(|known| known.address == address) {
            self.current = index;
            self.known[index].error = None;
        }
    }

    /// How many addresses there are.
    pub(crate) fn len(&self) -> usize {
        self.known.len()
    }

    /// Notes the error that occurred at `address`, in place of an earlier one.
    pub(crate) fn note_error(&mut self, address: &str, text: String) {
        if let Some(known) = self.known.iter_mut().find(|known| known.address == address) {
            (known.error, known.refused) = (Some(text), false);
        }
    }

    /// As [`Addresses::note_error`], for a refusal that trying again later does not change.
    pub(crate) fn note_refusal(&mut self, address: &str, text: String) {
        self.note_error(address, text);
        if let Some(known) = self.known.iter_mut().find(|known| known.address == address) {
            known.refused = true;
        }
    }

    /// Whether all replicas refuse this client.
    pub(crate) fn all_refuse(&self) -> bool {
        self.known.iter().all(|known| known.refused)
    }

    /// To be called when a replica has accepted this client: earlier refusals and failures no longer count.
    pub(crate) fn forget_failures(&mut self) {
        self.known.iter_mut().for_each(|known| (known.refused, known.left) = (false, 0));
    }

    /// The last error at each address that had one, for error texts.
    pub(crate) fn errors(&self) -> String {
        let mut all = String::new();
        for KnownAddress { address, error, .. } in &self.known {
            if let Some(error) = error {
                let separator = if all.is_empty() { "" } else { "; " };
                let _ = write!(all, "{separator}{address}: {error}");
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members<const N: usize>(of: [(u64, &str); N]) -> Vec<v1::Member> {
        let member = |(replica, address): (u64, &str)| v1::Member {
            replica,
            client_address: address.to_owned(),
            ..Default::default()
        };
        of.map(member).into()
    }

    #[test]
    fn the_address_that_was_left_first_is_tried_again_last() {
        for searches in 0..3 {
            let mut addresses = Addresses::new(["a", "b", "c"].map(String::from).into(), 0);
            (0..searches).for_each(|_| addresses.advance_search());
            addresses.leave_replica();
            addresses.advance();
            assert_ne!(addresses.current(), "a");
            addresses.advance();
            assert_eq!(addresses.current(), "a");
        }
    }

    /// After a failure the client tries another replica, not another address of the same replica.
    #[test]
    fn another_name_is_no_other_replica() {
        let mut addresses = Addresses::new(vec!["localhost:1".into(), "localhost:2".into()], 0);
        addresses.set_current("localhost:1", 1);
        addresses.update_members(&members([(1, "a:1"), (2, "b:1"), (3, "c:1")]));
        let mut seen = Vec::new();
        for _ in 0..4 {
            seen.extend(addresses.other_replica().map(str::to_owned));
            addresses.advance_search();
        }
        assert_eq!(seen, ["localhost:2", "b:1", "c:1", "localhost:2"]);
        addresses.set_current("c:1", 3);
        addresses.leave_replica();
        assert_eq!(addresses.current(), "a:1");
        let mut alone = Addresses::new(vec!["localhost:1".into()], 0);
        alone.set_current("localhost:1", 1);
        alone.update_members(&members([(1, "a:1")]));
        assert_eq!(alone.other_replica(), None);
        alone.leave_replica();
        assert_eq!(alone.current(), "a:1", "it may be reached by that name");
    }

    fn all(addresses: &Addresses) -> Vec<&str> {
        addresses.known.iter().map(|known| known.address.as_str()).collect()
    }

    /// Guarantee F-4: the client learns the addresses of the cell's present members, and stops trying those of former
    /// members.
    #[test]
    fn members_come_and_go() {
        let mut addresses = Addresses::new(vec!["a:1".into(), "b:1".into()], 1);
        addresses.update_members(&members([(1, "a:1"), (2, "b:1"), (3, "c:1")]));
        addresses.set_current("c:1", 3);
        addresses.update_members(&members([(4, "d:1"), (5, "e:1")]));
        assert_eq!(
            all(&addresses),
            ["a:1", "b:1", "c:1", "d:1", "e:1"],
            "given ones and the one in use stay"
        );
        assert_eq!(addresses.current(), "c:1");
        addresses.set_current("e:1", 5);
        addresses.update_members(&members([(5, "e:1")]));
        assert_eq!(all(&addresses), ["a:1", "b:1", "e:1"]);
        assert_eq!(addresses.current(), "e:1");
    }
}
