//! Finds a message that links carry to one broker on two paths, by following sample topics.

use std::collections::{BTreeMap, VecDeque};

use rookery_base::ids::BrokerId;
use rookery_metadata::{Link, Remote, Side};

/// Most rules that one search matches against a topic.
const MAX_STEPS: usize = 200_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Place<'a> {
    Broker(BrokerId),
    Server(&'a str),
}

fn place(link: &Link, side: Side) -> Place<'_> {
    match (side, &link.remote) {
        (Side::Local, _) => Place::Broker(link.broker),
        (Side::Remote, Remote::Broker(other)) => Place::Broker(*other),
        (Side::Remote, Remote::Server(server)) => Place::Server(&server.url),
    }
}

/// A message on its way.
struct Arrival<'a> {
    topic: String,
    places: Vec<Place<'a>>,
    links: Vec<&'a Link>,
}

/// A topic that arrives twice, with `link` on one of its paths, and a link of the other path.
pub fn second_path<'a>(link: &'a Link, all: &[&'a Link]) -> Option<(String, &'a Link)> {
    let mut steps = 0;
    for start in [link].into_iter().chain(all.iter().copied()) {
        for (side, rule) in start.rules().flat_map(|rule| Side::BOTH.map(|side| (side, rule))) {
            let Some(filter) = rule.source_filter(side) else { continue };
            let topic = filter.replace(['+', '#'], "x");
            if let Some(other) = follow(link, all, place(start, side), &topic, &mut steps) {
                return Some((topic, other));
            }
            if steps > MAX_STEPS {
                return None;
            }
        }
    }
    None
}

fn follow<'a>(link: &Link, all: &[&'a Link], from: Place<'a>, topic: &str, steps: &mut usize) -> Option<&'a Link> {
    let mut reached: BTreeMap<(Place<'a>, String), Vec<&'a Link>> = BTreeMap::new();
    let mut queue = VecDeque::from([Arrival { topic: topic.to_owned(), places: vec![from], links: Vec::new() }]);
    while let Some(Arrival { topic, places, links }) = queue.pop_front().filter(|_| *steps <= MAX_STEPS) {
        for (next, side) in all.iter().flat_map(|next| Side::BOTH.map(|side| (*next, side))) {
            let to = place(next, side.other());
            *steps += 1;
            if places.last() != Some(&place(next, side)) || places.contains(&to) {
                continue;
            }
            *steps += next.rules().count();
            let rule = next.rules().find(|rule| rule.carries(side, &topic));
            let Some(topic) = rule.and_then(|rule| rule.rename(side, &topic)) else { continue };
            let path = [&links[..], &[next]].concat();
            let Some(first) = reached.get(&(to, topic.clone())) else {
                reached.insert((to, topic.clone()), path.clone());
                queue.push_back(Arrival { topic, places: [&places[..], &[to]].concat(), links: path });
                continue;
            };
            match [first, &path].map(|path| path.iter().any(|it| it.id == link.id)) {
                [true, false] => return Some(next),
                [false, true] => return first.last().copied(),
                _ => {}
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use rookery_base::ids::LinkId;
    use rookery_metadata::{Direction, LinkRule};

    use super::*;

    fn link(id: u128, [from, to]: [u128; 2], filter: &str, direction: Direction) -> Link {
        let (filter, local_prefix, remote_prefix) = (filter.to_owned(), String::new(), String::new());
        Link {
            id: LinkId(id),
            broker: BrokerId(from),
            name: "l".parse().unwrap(),
            first_rule: LinkRule { filter, direction, local_prefix, remote_prefix, qos: 1 },
            remote: Remote::Broker(BrokerId(to)),
            paused: false,
            created_on: <_>::default(),
            modified_on: <_>::default(),
            further_rules: Vec::new(),
            options: <_>::default(),
            former_filters: Vec::new(),
        }
    }

    #[test]
    fn a_triangle_has_a_second_path_unless_its_topics_differ_or_it_is_a_ring() {
        let chain = [link(1, [1, 2], "a/b", Direction::Out), link(2, [2, 3], "#", Direction::Out)];
        for (ends, filter, direction, found) in [
            ([1, 3], "a/#", Direction::Both, Some(("a/b".to_owned(), LinkId(2)))),
            ([1, 3], "b/#", Direction::Out, None),
            ([3, 1], "#", Direction::Out, None),
        ] {
            let new = link(3, ends, filter, direction);
            let path = second_path(&new, &[&chain[0], &chain[1], &new]);
            assert_eq!(path.map(|(topic, other)| (topic, other.id)), found, "{filter}");
        }
    }
}
