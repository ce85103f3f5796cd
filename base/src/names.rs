//! Names of the nodes, for the log. Global, because the log is.

use std::collections::BTreeMap;
use std::fmt;

use parking_lot::RwLock;

use crate::ids::NodeId;

static NAMES: RwLock<BTreeMap<NodeId, String>> = RwLock::new(BTreeMap::new());

/// Replaces the table of names.
pub fn set(names: BTreeMap<NodeId, String>) {
    *NAMES.write() = names;
}

/// A node as the log shows it: its name, or its number while the name is unknown.
pub fn named(node: NodeId) -> Named {
    Named(node)
}

/// See [`named`].
#[derive(Clone, Copy, Debug)]
pub struct Named(NodeId);

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match NAMES.read().get(&self.0) {
            // The node's operator chose the name, so it may contain anything.
            Some(name) => write!(f, "{}", name.escape_debug()),
            None => write!(f, "{}", self.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_its_number_until_its_name_is_known() {
        let node = NodeId(4711);
        assert_eq!(named(node).to_string(), "4711");
        set(BTreeMap::from([(node, "c\n".to_owned())]));
        assert_eq!(named(node).to_string(), "c\\n");
    }
}
