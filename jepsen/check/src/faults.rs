//! Which faults were active when, and what they leave of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{Effect, Entry, Event, Node, Placement, Time};

/// How many of so many nodes may fail while the rest is certain to be a majority. The metadata has at most five voters.
pub fn bearable(nodes: usize) -> usize {
    (nodes.saturating_sub(1) / 2).min(2)
}

/// The family of the fault with this name: its first word.
pub fn family(fault: &str) -> &str {
    fault.split('-').next().unwrap_or(fault)
}

/// One fault, from its injection until it was healed.
#[derive(Clone, Debug)]
pub struct Span<'a> {
    pub number: u64,
    /// The index of its entry.
    pub position: usize,
    pub from: Time,
    /// The end of the history if it was never healed.
    pub until: Time,
    pub kind: &'a str,
    pub nodes: &'a [Node],
    pub effect: Effect,
    pub detail: &'a str,
}

/// The faults of a history, in the order of their injection.
pub fn spans(entries: &[Entry]) -> Vec<Span<'_>> {
    let end = entries.last().map_or(0, |entry| entry.at);
    let mut spans = BTreeMap::new();
    for (position, entry) in entries.iter().enumerate() {
        match &entry.event {
            &Event::Fault { fault, ref kind, ref nodes, effect, ref detail } => {
                spans.insert(
                    fault,
                    Span { number: fault, position, from: entry.at, until: end, kind, nodes, effect, detail },
                );
            }
            Event::Healed { fault } => spans.get_mut(fault).into_iter().for_each(|span| span.until = entry.at),
            _ => {}
        }
    }
    spans.into_values().collect()
}

/// A time in which no fault began or ended, and the members and placements stayed the same.
pub struct Period<'a> {
    /// The entry that began it.
    pub position: usize,
    pub from: Time,
    pub until: Time,
    pub members: &'a [Node],
    /// Where the brokers are. A moving broker depends on its source and its target.
    placements: Vec<Placement>,
    pub faults: Vec<Span<'a>>,
}

impl Placement {
    fn needs_only_home(&self, node: Node) -> bool {
        self.serves_cut_off && self.home.contains(&node)
    }

    /// Without the machines that are not in the cluster.
    fn among(&self, members: &[Node]) -> Self {
        let home = members.iter().copied().filter(|node| self.home.contains(node)).collect();
        Self { home, serves_cut_off: self.serves_cut_off }
    }
}

impl Period<'_> {
    /// The members that a fault has given one of these effects.
    pub fn affected(&self, counts: impl Fn(Effect) -> bool) -> BTreeSet<Node> {
        let nodes = self.faults.iter().filter(|fault| counts(fault.effect)).flat_map(|fault| fault.nodes);
        nodes.copied().filter(|node| self.members.contains(node)).collect()
    }

    /// Whether the node is well, and so are a majority of the cluster and one of the home. A home that serves while it is
    /// cut off counts as well then.
    pub fn must_serve(&self, node: Node) -> bool {
        self.placements.iter().all(|placement| self.must_serve_with(placement, node))
    }

    fn must_serve_with(&self, placement: &Placement, node: Node) -> bool {
        let cuts_off_home =
            |it: &Span<'_>| it.effect == Effect::CutOff && placement.home.iter().all(|node| it.nodes.contains(node));
        if placement.needs_only_home(node) && self.faults.iter().all(cuts_off_home) {
            return true;
        }
        let affected = self.affected(|effect| effect != Effect::None);
        let bears =
            |nodes: &[Node]| nodes.iter().filter(|node| affected.contains(node)).count() <= bearable(nodes.len());
        self.members.contains(&node) && !affected.contains(&node) && bears(self.members) && bears(&placement.home)
    }

    /// Whether the node runs, and is certain to reach no majority.
    pub fn must_refuse(&self, node: Node) -> bool {
        self.placements.iter().all(|placement| self.must_refuse_with(placement, node))
    }

    fn must_refuse_with(&self, placement: &Placement, node: Node) -> bool {
        let (down, cut_off) = (self.affected(|it| it == Effect::Down), self.affected(|it| it == Effect::CutOff));
        let on_its_side = |other: &&Node| !down.contains(other) && cut_off.contains(other) == cut_off.contains(&node);
        let needed = if placement.needs_only_home(node) { &placement.home } else { self.members };
        needed.contains(&node)
            && !down.contains(&node)
            && needed.iter().filter(on_its_side).count() <= bearable(needed.len())
    }
}

/// The faults of a history.
pub struct Faults<'a> {
    pub spans: Vec<Span<'a>>,
    pub periods: Vec<Period<'a>>,
}

impl<'a> Faults<'a> {
    pub fn of(entries: &'a [Entry]) -> Self {
        let spans = spans(entries);
        let end = entries.last().map_or(0, |entry| entry.at);
        let mut placed = vec![Placement::default()];
        let mut periods: Vec<Period<'a>> = Vec::new();
        for (position, &Entry { at, ref event }) in entries.iter().enumerate() {
            let earlier_members = periods.last().map_or(&[][..], |last| last.members);
            let members = match event {
                Event::Begin(setup) => {
                    placed = vec![Placement { home: setup.home.clone(), serves_cut_off: setup.serves_cut_off }];
                    continue;
                }
                Event::Placed { placements } => {
                    placed.clone_from(placements);
                    earlier_members
                }
                Event::Members { nodes } => nodes.as_slice(),
                Event::Fault { .. } | Event::Healed { .. } => earlier_members,
                _ => continue,
            };
            periods.last_mut().into_iter().for_each(|last| last.until = at);
            let faults = spans.iter().filter(|span| span.position <= position && at < span.until).cloned().collect();
            let placements = placed.iter().map(|placement| placement.among(members)).collect();
            periods.push(Period { position, from: at, until: end, members, placements, faults });
        }
        Self { spans, periods }
    }

    /// The faults that were active at some time in this range.
    pub fn between(&self, from: Time, until: Time) -> impl Iterator<Item = &Span<'a>> {
        self.spans.iter().filter(move |span| span.from <= until && from <= span.until)
    }
}
