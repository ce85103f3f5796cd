//! Rotation of the cluster's CA (R20).
//!
//! Invariant: the files of every node trust the issuer of every other node's certificate, even if the node is down. Two
//! rules keep it:
//!
//! 1. The new CA signs only after every node has confirmed that it trusts it.
//! 2. A CA is dropped only after every node has confirmed a certificate from the other one.

use std::collections::BTreeMap;
use std::mem::swap;
use std::sync::Arc;

use bytes::Bytes;
use rookery_base::ids::NodeId;
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx};
use super::cluster::Cluster;
use super::journal::Change;
use super::nodes::NodeRecord;
use super::outcome::{Outcome, Refused};
use super::state::State;

/// The progress of rotations.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaRotation {
    /// Counts the steps of all rotations.
    step: u64,
    /// The last step that each node has stored on its disk.
    confirmed: BTreeMap<NodeId, u64>,
    /// Set during a rotation.
    standby: Option<StandbyCa>,
}

/// The CA that is trusted, but does not sign.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct StandbyCa {
    pem: String,
    sealed_key: Bytes,
    is_old: bool,
    /// The step that started this rotation.
    started_at: u64,
    /// The last step that changed the signing CA; 0 if there was none in this rotation.
    switched_at: u64,
}

/// How far a rotation is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CaPhase {
    /// There is one CA.
    Idle,
    /// Both CAs are trusted, and the old one signs.
    Started,
    /// Both CAs are trusted, and the new one signs.
    Switched,
}

/// A step of a rotation, or its confirmation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CaChange {
    /// `old_sealed_key` is the [`Cluster::sealed_ca_key`] that the proposer has read. The same master key encrypts both.
    Start {
        pem: String,
        sealed_key: Bytes,
        old_sealed_key: Bytes,
    },
    Switch,
    Finish,
    /// Undoes `Switch`.
    Revert,
    /// Undoes `Start`.
    Cancel,
    /// The node uses the certificates of this step, and has them on its disk.
    Confirm {
        node: NodeId,
        step: u64,
    },
}

impl Cluster {
    fn standby(&self) -> Option<&StandbyCa> {
        self.ca_rotation.as_ref()?.standby.as_ref()
    }

    pub fn ca_phase(&self) -> CaPhase {
        match self.standby() {
            None => CaPhase::Idle,
            Some(standby) if standby.is_old => CaPhase::Switched,
            Some(_) => CaPhase::Started,
        }
    }

    /// The certificates of the trusted CAs, PEM. The older one comes first.
    pub fn ca_bundle(&self) -> String {
        match self.standby() {
            None => self.ca_pem.clone(),
            Some(standby) if standby.is_old => format!("{}{}", standby.pem, self.ca_pem),
            Some(standby) => format!("{}{}", self.ca_pem, standby.pem),
        }
    }
}

impl State {
    fn ca_rotation(&self) -> Option<&CaRotation> {
        self.cluster()?.ca_rotation.as_ref()
    }

    /// The number of the last rotation step; 0 if there never was one.
    pub fn ca_step(&self) -> u64 {
        self.ca_rotation().map_or(0, |rotation| rotation.step)
    }

    /// The nodes that have not confirmed `step`, including those that have joined and never run.
    pub fn nodes_before_ca_step(&self, step: u64) -> impl Iterator<Item = &Arc<NodeRecord>> {
        let confirmed = |node| self.ca_rotation().and_then(|it| it.confirmed.get(&node).copied()).unwrap_or(0);
        self.nodes().filter(move |node| confirmed(node.id) < step)
    }
}

pub(super) fn run(state: &mut State, cx: Cx, change: &CaChange) -> Answer {
    let cluster = state.cluster().ok_or_else(|| Refused::precondition("the cluster is not initialized"))?;
    let mut cluster = cluster.as_ref().clone();
    let phase = cluster.ca_phase();
    let mut rotation = cluster.ca_rotation.take().unwrap_or_default();
    match (change, phase, &mut rotation.standby) {
        (CaChange::Confirm { node, step }, ..) => {
            let confirmed = rotation.confirmed.entry(*node).or_default();
            *confirmed = (*confirmed).max(*step);
            rotation.confirmed.retain(|node, _| state.node(*node).is_some());
        }
        (CaChange::Start { pem, sealed_key, old_sealed_key }, CaPhase::Idle, _) => {
            if *old_sealed_key != cluster.sealed_ca_key {
                return Err(Refused::precondition("the master key has just changed; try again"));
            }
            rotation.step += 1;
            rotation.standby = Some(StandbyCa {
                pem: pem.clone(),
                sealed_key: sealed_key.clone(),
                is_old: false,
                started_at: rotation.step,
                switched_at: 0,
            });
        }
        (CaChange::Switch, CaPhase::Started, Some(standby)) | (CaChange::Revert, CaPhase::Switched, Some(standby)) => {
            if phase == CaPhase::Started {
                require_all(state, standby.started_at, "does not trust the new CA yet")?;
            }
            rotation.step += 1;
            swap(&mut standby.pem, &mut cluster.ca_pem);
            swap(&mut standby.sealed_key, &mut cluster.sealed_ca_key);
            standby.is_old = !standby.is_old;
            standby.switched_at = rotation.step;
        }
        (CaChange::Finish, CaPhase::Switched, Some(standby)) | (CaChange::Cancel, CaPhase::Started, Some(standby)) => {
            require_all(state, standby.switched_at, "has not replaced its certificate yet")?;
            rotation.step += 1;
            rotation.standby = None;
        }
        _ => return Err(out_of_order(phase)),
    }
    cluster.ca_rotation = Some(rotation);
    state.cluster = Some(Arc::new(cluster));
    state.note(cx.index, Change::Cluster);
    Ok(Outcome::Done)
}

fn require_all(state: &State, step: u64, problem: &str) -> Result<(), Refused> {
    let Some(node) = state.nodes_before_ca_step(step).next() else { return Ok(()) };
    Err(Refused::precondition(format!(
        "node {} {problem}, so this step would lock it out; nothing was changed: start the node, or remove it",
        node.name
    )))
}

fn out_of_order(phase: CaPhase) -> Refused {
    Refused::precondition(match phase {
        CaPhase::Idle => "no rotation of the CA is in progress: the first step is `start`",
        CaPhase::Started => "a rotation is in progress, and the old CA signs: the next step is `switch` or `cancel`",
        CaPhase::Switched => "a rotation is in progress, and the new CA signs: the next step is `finish` or `revert`",
    })
}
