//! The requests that turn one list of event handlers into another.
//!
//! A whole list may not fit into one command of the metadata, so each request changes one handler. `setHubHandler` replaces
//! a handler in its place, or adds it at the end. A handler therefore moves by being removed and added again.

use rookery_metadata::MAX_HUB_HANDLERS;
use serde_json::{Value, json};

use crate::api::{ApiError, ApiResult};
use crate::resources::definitions::resource::Request;

/// If both lists have a connect handler, `connect` events go to one of these two URLs after each request.
pub(super) fn changes(old: &[Value], new: &[Value]) -> ApiResult<Vec<Request>> {
    if new.len() > MAX_HUB_HANDLERS {
        return Err(ApiError::invalid(format!("handlers: a hub has at most {MAX_HUB_HANDLERS}")));
    }
    let mut plan = Plan { current: old.to_vec(), wanted: new, requests: Vec::new() };
    for handler in old {
        plan.keep_old_events(handler);
    }
    let mut following = old.iter();
    for (position, handler) in new.iter().enumerate() {
        let name = name_of(handler);
        if has(&new[..position], &name) {
            return Err(ApiError::invalid(format!("handlers: {name} is defined twice")));
        }
        if !following.any(|it| name_of(it) == name) {
            plan.put_last(&name, handler);
        }
    }
    // The names are in order now, and the remaining changes happen in place.
    let connect = connect_handler(new);
    if let Some(handler) = connect {
        plan.set(&name_of(handler), handler);
    }
    for handler in new.iter().filter(|it| Some(*it) != connect) {
        let name = name_of(handler);
        plan.hand_over_connect(&name);
        plan.set(&name, handler);
    }
    while let Some(name) = plan.last_unwanted() {
        plan.remove(&name);
    }
    Ok(plan.requests)
}

fn name_of(handler: &Value) -> String {
    handler["name"].as_str().unwrap_or_default().trim().to_ascii_lowercase()
}

fn has(handlers: &[Value], name: &str) -> bool {
    handlers.iter().any(|it| name_of(it) == name)
}

/// The handler that gets `connect` events.
fn connect_handler(handlers: &[Value]) -> Option<&Value> {
    handlers.iter().find(|it| it["system_events"].as_array().is_some_and(|events| events.contains(&json!("connect"))))
}

struct Plan<'a> {
    /// The hub's handlers after `requests`.
    current: Vec<Value>,
    wanted: &'a [Value],
    requests: Vec<Request>,
}

impl Plan<'_> {
    fn is_full(&self) -> bool {
        self.current.len() >= MAX_HUB_HANDLERS
    }

    fn last_unwanted(&self) -> Option<String> {
        self.current.iter().map(name_of).rfind(|name| !has(self.wanted, name))
    }

    /// A name for a temporary handler, if the hub has room for one.
    fn spare_name(&self) -> Option<String> {
        if self.is_full() {
            return None;
        }
        let mut names = (0..2 * MAX_HUB_HANDLERS).map(|number| format!("moving-{number}"));
        names.find(|name| !has(&self.current, name) && !has(self.wanted, name))
    }

    /// If the events of `old` change and there is room, a temporary copy gets them until all new handlers are in place.
    fn keep_old_events(&mut self, old: &Value) {
        const FIELDS: [&str; 2] = ["system_events", "user_events"];
        let Some(new) = self.wanted.iter().find(|it| name_of(it) == name_of(old)) else { return };
        let mut copy = old.clone();
        // `hand_over_connect` decides who gets this event.
        if let Some(Value::Array(events)) = copy.get_mut("system_events") {
            events.retain(|it| it != "connect");
        }
        if FIELDS.iter().any(|field| old[field] != new[field])
            && FIELDS.iter().any(|field| copy[field].as_array().is_some_and(|events| !events.is_empty()))
            && let Some(spare) = self.spare_name()
        {
            self.set(&spare, &copy);
        }
    }

    /// Adds a handler, or moves it to the end. If there is room, a temporary copy gets its events while it moves.
    fn put_last(&mut self, name: &str, handler: &Value) {
        if self.is_full()
            && let Some(unwanted) = self.last_unwanted()
        {
            self.remove(&unwanted);
        }
        if !has(&self.current, name) {
            self.set(name, handler);
            return;
        }
        let spare = self.spare_name();
        if let Some(spare) = &spare {
            self.set(spare, handler);
        }
        self.remove(name);
        self.set(name, handler);
        if let Some(spare) = &spare {
            self.remove(spare);
        }
    }

    /// If `name` gets the `connect` events, makes sure that the wanted URL gets them next. Another handler is overwritten
    /// for that if necessary, because a hub without its connect handler would admit clients unchecked.
    fn hand_over_connect(&mut self, name: &str) {
        let Some(wanted) = connect_handler(self.wanted) else { return };
        if connect_handler(&self.current).is_none_or(|it| name_of(it) != name) {
            return;
        }
        let others = Vec::from_iter(self.current.iter().filter(|it| name_of(it) != name).cloned());
        let next = connect_handler(&others);
        if next.is_none_or(|it| it["url"] != wanted["url"])
            && let Some(substitute) = next.or_else(|| others.last())
        {
            self.set(&name_of(substitute), wanted);
        }
    }

    fn set(&mut self, name: &str, settings: &Value) {
        let mut handler = settings.clone();
        handler["name"] = name.into();
        match self.current.iter().position(|it| name_of(it) == name) {
            Some(at) if self.current[at] == handler => return,
            Some(at) => self.current[at].clone_from(&handler),
            None => self.current.push(handler.clone()),
        }
        handler["handler"] = name.into();
        self.requests.push(Request::new("setHubHandler", handler));
    }

    fn remove(&mut self, name: &str) {
        self.hand_over_connect(name);
        self.current.retain(|it| name_of(it) != name);
        self.requests.push(Request::new("removeHubHandler", json!({"handler": name})));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Handlers with these numbers. Those at the positions `connect` want that event.
    fn list(numbers: &[usize], connect: &[usize]) -> Vec<Value> {
        let handler = |(position, number): (usize, &usize)| {
            let event = if connect.contains(&position) { "connect" } else { "connected" };
            json!({"name": format!("moving-{number}"), "url": format!("/{number}"), "system_events": [event]})
        };
        numbers.iter().enumerate().map(handler).collect()
    }

    /// Applies the requests as a hub does, and calls `check` after each.
    fn play(old: &[Value], new: &[Value], check: impl Fn(&[Value])) {
        let mut hub = old.to_vec();
        for Request { route, mut values } in changes(old, new).unwrap() {
            assert!(!values.values().any(Value::is_null), "{values:?}");
            let name = values.remove("handler").unwrap();
            let position = hub.iter().position(|it| it["name"] == name);
            if route == "removeHubHandler" {
                hub.remove(position.unwrap());
            } else if let Some(at) = position {
                hub[at] = Value::Object(values);
            } else {
                hub.push(Value::Object(values));
            }
            assert!(hub.len() <= MAX_HUB_HANDLERS, "from {old:?} to {new:?}");
            check(&hub);
        }
        assert_eq!(hub, new);
    }

    #[test]
    fn each_list_is_reached_within_the_limit_and_with_the_old_or_new_connect_handler() {
        let orders: [Vec<usize>; 7] = [
            vec![0],
            vec![2, 1, 0],
            (0..9).collect(),
            (9..18).collect(),
            (0..MAX_HUB_HANDLERS).collect(),
            (0..MAX_HUB_HANDLERS).rev().collect(),
            (1..MAX_HUB_HANDLERS).chain([0]).collect(),
        ];
        let mut lists = vec![Vec::new()];
        for order in &orders {
            lists.extend([list(order, &[0]), list(order, &[order.len() - 1]), list(order, &[1, 2])]);
        }
        let url = |handlers: &[Value]| connect_handler(handlers).map(|it| it["url"].clone());
        for old in &lists {
            assert!(changes(old, old).unwrap().is_empty());
            for new in &lists {
                let allowed = [url(old), url(new)];
                play(old, new, |hub| {
                    assert!(allowed.contains(&None) || allowed.contains(&url(hub)), "from {old:?} to {new:?}");
                });
            }
        }
    }

    #[test]
    fn an_event_that_changes_its_handler_always_has_one_if_the_hub_has_room() {
        const EVENTS: [(&str, &str); 3] =
            [("system_events", "connect"), ("system_events", "disconnected"), ("user_events", "chat")];
        let mut lists = Vec::new();
        for names in [["a", "b"], ["b", "a"], ["c", "a"]] {
            // Each bit chooses the handler of one event.
            for owners in 0..1 << EVENTS.len() {
                let mut list = names.map(|name| json!({"name": name, "url": name}));
                for (bit, (field, event)) in EVENTS.into_iter().enumerate() {
                    let owner = list[(owners >> bit) & 1].as_object_mut().unwrap();
                    owner.entry(field).or_insert_with(|| json!([])).as_array_mut().unwrap().push(event.into());
                }
                lists.push(list);
            }
        }
        for old in &lists {
            for new in &lists {
                play(old, new, |hub| {
                    for (field, event) in EVENTS {
                        let is_handled =
                            hub.iter().any(|it| it[field].as_array().is_some_and(|all| all.contains(&event.into())));
                        assert!(is_handled, "{event}, from {old:?} to {new:?}");
                    }
                });
            }
        }
    }

    #[test]
    fn a_handler_that_moves_is_never_missing_if_the_hub_has_room() {
        let old = list(&[0, 1, 2], &[0]);
        play(&old, &list(&[2, 1, 0], &[2]), |hub| {
            assert!(old.iter().all(|handler| hub.iter().any(|it| it["url"] == handler["url"])), "{hub:?}");
        });
    }
}
