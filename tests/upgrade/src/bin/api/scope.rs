//! Decides which documented items are promised: those that a program reaches without an internal crate or module.
//!
//! An internal item is promised too, with its members, if a promised crate re-exports it or has an alias for it.

use std::collections::BTreeSet;

use public_api::PublicItem;

use crate::items::Crate;

/// What a workspace promises.
pub(crate) struct Scope<'a> {
    /// The paths of the internal crates and modules.
    internal: &'a [&'a str],
    /// The paths at which the re-exported and aliased items are defined.
    exported: BTreeSet<String>,
}

impl<'a> Scope<'a> {
    pub(crate) fn new(crates: &[Crate], internal: &'a [&'a str]) -> Self {
        let direct = Self { internal, exported: BTreeSet::new() };
        let mut exported = BTreeSet::new();
        for one in crates {
            for public in direct.of(one) {
                let inner = &one.docs.item(public.id().0)["inner"];
                let targets = [&inner["use"], &inner["type_alias"]["type"]["resolved_path"]];
                let ids = targets.into_iter().filter_map(|target| target["id"].as_u64());
                exported.extend(ids.map(|id| one.docs.path(id)));
            }
        }
        Self { internal, exported }
    }

    /// The promised items of a crate.
    pub(crate) fn of<'c>(&self, one: &'c Crate) -> Vec<&'c PublicItem> {
        let mut ids = BTreeSet::new();
        loop {
            let is_promised = |public: &&PublicItem| {
                let path = one.docs.path(public.id().0);
                let is_reached = public.parent_id().is_none_or(|parent| ids.contains(&parent.0));
                (is_reached && !self.internal.contains(&&*path)) || self.exported.contains(&path)
            };
            let promised: Vec<_> = one.items.iter().filter(is_promised).collect();
            let known = ids.len();
            ids.extend(promised.iter().map(|public| public.id().0));
            if ids.len() == known {
                return promised;
            }
        }
    }
}
