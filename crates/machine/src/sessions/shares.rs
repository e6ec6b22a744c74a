//! Limits that many share, with a part for each that others cannot use up.

use imbl::OrdMap;

use crate::names::principal::Principal;

/// A limit with a share for each owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SharedLimit {
    /// The limit for all owners together.
    pub(crate) most: u64,
    /// An owner with less than this may get more even if the limit is reached,
    pub(crate) share: u64,
    /// as long as all owners together exceed the limit by no more than this.
    pub(crate) reserve: u64,
}

impl SharedLimit {
    /// Whether an owner that has `own` may get more, if all owners together have `all`.
    pub(crate) fn admits(self, own: u64, all: u64) -> bool {
        all < self.most || (own < self.share && all < self.most + self.reserve)
    }
}

/// A limit under which each owner can have less, the more is in use, so that something is left for others
/// (Choudhury and Hahne, "Dynamic Queue Length Thresholds for Shared-Memory Packet Switches", 1998).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DynamicLimit {
    /// The limit for all owners together, in addition to their shares.
    pub(crate) most: u64,
    /// An owner with less than this may always get more.
    pub(crate) share: u64,
}

impl DynamicLimit {
    /// An owner gets no more once it has this part of what is left: one sixteenth.
    const PART: u64 = 16;

    /// Whether an owner that has `own` may get more, if all owners together have `all`.
    pub(crate) fn admits(self, own: u64, all: u64) -> bool {
        own < self.share.max(self.most.saturating_sub(all) / DynamicLimit::PART)
    }
}

/// How much each owner has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Shares {
    all: u64,
    by_owner: OrdMap<Principal, u64>,
}

impl Shares {
    pub(crate) fn all(&self) -> u64 {
        self.all
    }

    pub(crate) fn of(&self, owner: &Principal) -> u64 {
        self.by_owner.get(owner).copied().unwrap_or(0)
    }

    pub(crate) fn add(&mut self, owner: &Principal, amount: u64) {
        self.all += amount;
        match self.by_owner.get_mut(owner) {
            Some(own) => *own += amount,
            None => drop(self.by_owner.insert(owner.clone(), amount)),
        }
    }

    pub(crate) fn take(&mut self, owner: &Principal, amount: u64) {
        self.all -= amount;
        let left = self.by_owner.get_mut(owner).map(|own| {
            *own -= amount;
            *own
        });
        if left == Some(0) {
            self.by_owner.remove(owner);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Many who take as much as they get leave much for the next; and when all is taken each has a share.
    #[test]
    fn a_pool_is_never_empty() {
        let limit = DynamicLimit { most: 1_000_000, share: 10 };
        let mut all = 0;
        let mut fill = || {
            let mut own = 0;
            while limit.admits(own, all) {
                (own, all) = (own + 1, all + 1);
            }
            own
        };
        let taken = [(); 40].map(|()| fill());
        assert!(taken[0] > 50_000 && taken[39] > 5_000, "{taken:?}");
        assert!(limit.admits(9, u64::MAX) && !limit.admits(10, u64::MAX));
    }
}
