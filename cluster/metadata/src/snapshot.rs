//! The state as bytes.

use bytes::Bytes;
use rookery_base::consensus::UnknownCommand;
use rookery_base::level::Level;

use super::encoding::{self, Layout};
use super::released;
use super::state::State;

/// First byte of a snapshot since [`Level::TAGGED_RECORDS`]. It stays when a record gets a field.
const TAGGED: u8 = 8;

impl State {
    /// Encodes the whole state, so that every node of the cluster can read it. The same commands give the same bytes.
    pub fn snapshot(&self) -> Bytes {
        // Below that level, no command sets what 0.1.0 has no place for. If one did, it would still not be dropped.
        let released = (self.level < Level::TAGGED_RECORDS).then(|| released::write_snapshot(self)).flatten();
        released.unwrap_or_else(|| encoding::write(TAGGED, Layout::Tagged, self).0).into()
    }

    /// Decodes what [`State::snapshot`] wrote.
    pub fn from_snapshot(bytes: &[u8]) -> Result<State, UnknownCommand> {
        const WHAT: &str = "metadata snapshot";
        let mut state: State = match bytes {
            [TAGGED, rest @ ..] => encoding::read(rest, Layout::Tagged, WHAT)?,
            _ => released::read_snapshot(bytes, WHAT)?,
        };
        if state.level > Level::LATEST {
            return Err(UnknownCommand(format!("metadata snapshot of level {}", state.level)));
        }
        state.rebuild();
        Ok(state)
    }
}
