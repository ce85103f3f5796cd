//! What a connection may do with groups: the roles of its token, and what the REST API has granted and revoked since.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::names::is_group;

/// Most groups that the REST API may name for one permission of one connection.
pub const MAX_TARGETS: usize = 4096;
/// Most patterns for one permission. Each request is compared with all of them. Further ones allow nothing.
const MAX_PATTERNS: usize = 64;
/// Most `*` and `**` in a pattern. A pattern with more allows nothing.
const MAX_RUNS: usize = 5;

/// Something that a connection may be allowed to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Permission {
    /// Join and leave a group; subscribe.
    JoinLeaveGroup,
    /// Send to a group; publish.
    SendToGroup,
}

impl Permission {
    const ALL: [Self; 2] = [Self::JoinLeaveGroup, Self::SendToGroup];

    /// Its name in roles and paths.
    pub const fn name(self) -> &'static str {
        match self {
            Self::JoinLeaveGroup => "joinLeaveGroup",
            Self::SendToGroup => "sendToGroup",
        }
    }

    /// The permission with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|permission| permission.name().eq_ignore_ascii_case(name))
    }
}

/// The roles of a token or of a connect handler.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roles([Allowed; 2]);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Allowed {
    all: bool,
    groups: BTreeSet<String>,
    patterns: Vec<Vec<Piece>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Piece {
    Letter(char),
    /// `?`: one character, but no dot.
    One,
    /// `*`: any characters, but no dot.
    Part,
    /// `**`: any characters.
    Any,
}

/// What the REST API has changed. It counts more than roles do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grants([Changed; 2]);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Changed {
    /// For all groups but those below.
    all: Option<bool>,
    granted: BTreeSet<String>,
    revoked: BTreeSet<String>,
}

impl Roles {
    /// Reads roles. Those of other applications are left out.
    pub fn new(roles: &[String]) -> Self {
        let mut read = Self::default();
        for role in roles.iter().filter_map(|role| role.strip_prefix("webpubsub.")) {
            for permission in Permission::ALL {
                let Some(rest) = role.strip_prefix(permission.name()) else { continue };
                let allowed = &mut read.0[permission as usize];
                allowed.all |= rest.is_empty();
                allowed.groups.extend(rest.strip_prefix('.').map(str::to_owned));
                allowed.patterns.extend(rest.strip_prefix("s.").and_then(pattern));
                allowed.patterns.truncate(MAX_PATTERNS);
            }
        }
        read
    }

    /// Whether the connection may do this with `group`. `None`: with every group.
    pub fn allow(&self, grants: &Grants, permission: Permission, group: Option<&str>) -> bool {
        let (allowed, changed) = (&self.0[permission as usize], &grants.0[permission as usize]);
        let Some(group) = group else { return changed.all.unwrap_or(allowed.all) && changed.revoked.is_empty() };
        let by_pattern = || is_group(group) && allowed.patterns.iter().any(|pattern| fits(pattern, group));
        let by_role = || allowed.all || allowed.groups.contains(group) || by_pattern();
        !changed.revoked.contains(group) && (changed.granted.contains(group) || changed.all.unwrap_or_else(by_role))
    }
}

impl Grants {
    /// Grants or revokes a permission for `group`; `None`: for every group. Returns `false`, and changes nothing, if more
    /// than [`MAX_TARGETS`] groups would be named.
    #[must_use]
    pub fn set(&mut self, permission: Permission, group: Option<&str>, allowed: bool) -> bool {
        let Changed { granted, revoked, .. } = &self.0[permission as usize];
        let is_new = group.is_some_and(|group| !granted.contains(group) && !revoked.contains(group));
        let fits = !is_new || granted.len() + revoked.len() < MAX_TARGETS;
        if fits {
            self.force(permission, group, allowed);
        }
        fits
    }

    /// As [`Grants::set`], for a change that is stored already.
    pub fn force(&mut self, permission: Permission, group: Option<&str>, allowed: bool) {
        let changed = &mut self.0[permission as usize];
        let Some(group) = group else { return *changed = Changed { all: Some(allowed), ..Changed::default() } };
        changed.granted.remove(group);
        changed.revoked.remove(group);
        if allowed { &mut changed.granted } else { &mut changed.revoked }.insert(group.to_owned());
    }

    /// The calls of [`Grants::set`] that give these grants.
    pub fn entries(&self) -> impl Iterator<Item = (Permission, Option<&str>, bool)> {
        Permission::ALL.into_iter().zip(&self.0).flat_map(|(permission, Changed { all, granted, revoked })| {
            let named = granted.union(revoked).map(move |it| (permission, Some(it.as_str()), granted.contains(it)));
            all.map(|allowed| (permission, None, allowed)).into_iter().chain(named)
        })
    }
}

/// Whether `name` fits the pattern `text`.
pub(crate) fn matches(text: &str, name: &str) -> bool {
    pattern(text).is_some_and(|pattern| fits(&pattern, name))
}

fn pattern(text: &str) -> Option<Vec<Piece>> {
    let (mut letters, mut pieces) = (text.chars().peekable(), Vec::new());
    while let Some(letter) = letters.next() {
        pieces.push(match letter {
            '\\' => Piece::Letter(letters.next()?),
            '?' => Piece::One,
            '*' if letters.next_if_eq(&'*').is_some() => Piece::Any,
            '*' => Piece::Part,
            letter => Piece::Letter(letter),
        });
    }
    let runs = pieces.iter().filter(|piece| matches!(piece, Piece::Part | Piece::Any)).count();
    (runs <= MAX_RUNS && is_group(text)).then_some(pieces)
}

/// Follows all ways through the pattern at once, so that nothing is tried twice.
fn fits(pattern: &[Piece], group: &str) -> bool {
    // Keeps the places sorted, and each once.
    let reach = |places: &mut Vec<usize>, mut at: usize| loop {
        if places.last().is_none_or(|last| *last < at) {
            places.push(at);
        }
        match pattern.get(at) {
            Some(Piece::Part | Piece::Any) => at += 1,
            _ => break,
        }
    };
    let (mut places, mut next) = (Vec::new(), Vec::new());
    reach(&mut places, 0);
    for letter in group.chars() {
        for at in places.drain(..) {
            match pattern.get(at) {
                Some(Piece::Letter(wanted)) if *wanted == letter => reach(&mut next, at + 1),
                Some(Piece::One) if letter != '.' => reach(&mut next, at + 1),
                Some(Piece::Part) if letter != '.' => reach(&mut next, at),
                Some(Piece::Any) => reach(&mut next, at),
                _ => {}
            }
        }
        if next.is_empty() {
            return false;
        }
        std::mem::swap(&mut places, &mut next);
    }
    places.last() == Some(&pattern.len())
}
