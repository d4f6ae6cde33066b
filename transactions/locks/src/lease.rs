//! Leases and their expiry.
//!
//! The caller supplies the current time, in any ordered unit. A [`crate::LockTable`] uses a count
//! of timer ticks, and leases that are stored in rows use cluster time.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::Hash;

/// One owner's lease, with the value that the caller stores with it.
#[derive(Clone, Debug, Default)]
pub struct Lease<T, V> {
    /// The last instant at which the lease is valid.
    pub until: T,
    pub value: V,
}

impl<T: Copy + Ord, V> Lease<T, V> {
    fn is_expired(&self, now: T) -> bool {
        self.until < now
    }
}

/// A set of leases, at most one for each lease holder (`O`). An expired lease stays in the set
/// until the caller removes it. That lets the caller first release what the lease protected, or
/// block further use by its holder.
#[derive(Clone, Debug)]
pub struct Leases<O, T, V>(HashMap<O, Lease<T, V>>);

impl<O, T, V> Default for Leases<O, T, V> {
    fn default() -> Self {
        Leases(HashMap::new())
    }
}

impl<O: Copy + Eq + Hash, T: Copy + Ord + Default, V: Default> Leases<O, T, V> {
    /// Starts or renews `owner`'s lease, and returns the value stored with the lease.
    pub fn grant(&mut self, owner: O, until: T) -> &mut V {
        let lease = self.0.entry(owner).or_default();
        lease.until = until;
        &mut lease.value
    }

    /// Extends the owner's lease to `until`. Returns `false` if the owner has no lease.
    pub fn renew(&mut self, owner: O, until: T) -> bool {
        self.0.get_mut(&owner).map(|lease| lease.until = until).is_some()
    }

    /// The value stored with `owner`'s lease, even if the lease has expired.
    pub fn get(&self, owner: O) -> Option<&V> {
        self.0.get(&owner).map(|lease| &lease.value)
    }

    /// The value stored with `owner`'s lease, unless the lease has expired.
    pub fn get_valid(&self, owner: O, now: T) -> Option<&V> {
        self.0.get(&owner).filter(|lease| !lease.is_expired(now)).map(|lease| &lease.value)
    }

    pub(crate) fn get_mut(&mut self, owner: O) -> Option<&mut V> {
        self.0.get_mut(&owner).map(|lease| &mut lease.value)
    }

    /// Returns the value stored with `owner`'s lease. If `owner` has no lease, an already expired
    /// one is created first.
    pub(crate) fn get_or_insert(&mut self, owner: O) -> &mut V {
        &mut self.0.entry(owner).or_default().value
    }

    /// Removes the owner's lease. Returns `false` if it had none.
    pub fn remove(&mut self, owner: O) -> bool {
        self.0.remove(&owner).is_some()
    }

    pub(crate) fn remove_if(&mut self, owner: O, condition: impl FnOnce(&V) -> bool) {
        if let Entry::Occupied(entry) = self.0.entry(owner)
            && condition(&entry.get().value)
        {
            entry.remove();
        }
    }

    /// The owners and values of the expired leases, in no particular order.
    pub fn expired(&self, now: T) -> impl Iterator<Item = (O, &V)> {
        let expired = self.iter().filter(move |(_, lease)| lease.is_expired(now));
        expired.map(|(owner, lease)| (owner, &lease.value))
    }

    pub fn remove_expired(&mut self, now: T) {
        self.0.retain(|_, lease| !lease.is_expired(now));
    }

    /// All leases, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = (O, &Lease<T, V>)> {
        self.0.iter().map(|(owner, lease)| (*owner, lease))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An expired lease is kept until it is removed explicitly.
    #[test]
    fn lease_expires_only_after_its_deadline() {
        let mut leases = Leases::<char, u64, u32>::default();
        *leases.grant('a', 5) = 7;
        assert_eq!((leases.get_valid('a', 5), leases.expired(5).count()), (Some(&7), 0));
        assert_eq!((leases.get_valid('a', 6), leases.get('a')), (None, Some(&7)));
        assert_eq!(leases.expired(6).collect::<Vec<_>>(), [('a', &7)]);
        leases.remove_expired(6);
        assert!(leases.is_empty() && !leases.renew('a', 9));
    }
}
