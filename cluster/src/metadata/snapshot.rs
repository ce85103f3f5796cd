//! The state as bytes.

use bytes::Bytes;

use super::command::{decode_versioned, version_of};
use super::state::State;
use crate::consensus::UnknownCommand;
use crate::level::Level;

/// First byte of a snapshot below [`Level::SIXTH`]: only the state follows.
const STATE: u8 = 2;
/// First byte at [`Level::SIXTH`]: the state and `Access` follow.
const STATE_AND_ACCESS: u8 = 3;
/// First byte at [`Level::SEVENTH`]: the state, `Access` and `Outside` follow.
const WITH_OUTSIDE: u8 = 4;
/// First byte at [`Level::EIGHTH`]: `Pushes` follows these.
const WITH_PUSHES: u8 = 5;
/// First byte at [`Level::NINTH`]: `Ingests` and `Hubs` follow these.
const WITH_INGESTS: u8 = 6;
/// First byte since [`Level::TENTH`]: the authors of audit records and of requests follow these.
const WITH_AUTHORS: u8 = 7;

impl State {
    /// Encodes the whole state, so that every node of the cluster can read it. The same commands give the same bytes.
    pub fn snapshot(&self) -> Bytes {
        let encoded = if self.level < Level::SIXTH {
            postcard::to_extend(self, vec![STATE])
        } else if self.level < Level::SEVENTH {
            postcard::to_extend(&(self, &self.access), vec![STATE_AND_ACCESS])
        } else if self.level < Level::EIGHTH {
            postcard::to_extend(&(self, &self.access, &self.outside), vec![WITH_OUTSIDE])
        } else if self.level < Level::NINTH {
            postcard::to_extend(&(self, &self.access, &self.outside, &self.pushes), vec![WITH_PUSHES])
        } else if self.level < Level::TENTH {
            postcard::to_extend(
                &(self, &self.access, &self.outside, &self.pushes, &self.ingests, &self.hubs),
                vec![WITH_INGESTS],
            )
        } else {
            let authors = (&self.access.administration.audit.authors, &self.requests.authors);
            postcard::to_extend(
                &(self, &self.access, &self.outside, &self.pushes, &self.ingests, &self.hubs, authors),
                vec![WITH_AUTHORS],
            )
        };
        encoded.expect("writing to a vector cannot fail").into()
    }

    /// Decodes what [`State::snapshot`] wrote.
    pub fn from_snapshot(bytes: &[u8]) -> Result<State, UnknownCommand> {
        const WHAT: &str = "metadata snapshot";
        let mut state: State = match version_of(bytes) {
            Some(WITH_AUTHORS) => {
                let (state, access, outside, pushes, ingests, hubs, authors) =
                    decode_versioned(bytes, WITH_AUTHORS, WHAT)?;
                let mut state = State { access, outside, pushes, ingests, hubs, ..state };
                (state.access.administration.audit.authors, state.requests.authors) = authors;
                state
            }
            Some(WITH_INGESTS) => {
                let (state, access, outside, pushes, ingests, hubs) = decode_versioned(bytes, WITH_INGESTS, WHAT)?;
                State { access, outside, pushes, ingests, hubs, ..state }
            }
            Some(WITH_PUSHES) => {
                let (state, access, outside, pushes) = decode_versioned(bytes, WITH_PUSHES, WHAT)?;
                State { access, outside, pushes, ..state }
            }
            Some(WITH_OUTSIDE) => {
                let (state, access, outside) = decode_versioned(bytes, WITH_OUTSIDE, WHAT)?;
                State { access, outside, ..state }
            }
            Some(STATE_AND_ACCESS) => {
                let (state, access) = decode_versioned(bytes, STATE_AND_ACCESS, WHAT)?;
                State { access, ..state }
            }
            _ => decode_versioned(bytes, STATE, WHAT)?,
        };
        if state.level > Level::LATEST {
            return Err(UnknownCommand(format!("metadata snapshot of level {}", state.level)));
        }
        state.rebuild();
        Ok(state)
    }
}
