//! Fixed schedules, each named by the rule that it is about. Nothing goes wrong in them but what they do. All checkers
//! judge them too.

mod broker_moves;
mod bystanders;
mod crashes;
mod dead_nodes;
mod drains;
mod flapping;
mod gateways;
mod home_regions;
mod late_claims;
mod queues;
mod r01_leases;
mod r02_renewal;
mod r03_incarnations;
mod r04_holders;
mod r05_claims;
mod r06_slots;
mod r08_accepted;
mod r09_refusals;
mod r10_streams;
mod r11_interest;
mod r12_sessions;
mod r13_retries;
mod r14_moves;
mod r15_retained;
mod r16_wills;
mod r21_admission;
mod recovery;
mod relays;
mod revocations;
mod sabotage;
mod scale;
mod scene;
mod shared;

use std::time::Duration;

use rookery_base::ids::GroupId;
use rookery_broker::mqtt::codec::QoS::{AtLeastOnce, ExactlyOnce};
use rookery_broker::mqtt::codec::ReasonCode;
use rookery_check::Promise;
use rookery_check::history::{Conn, Message, Node};

use self::scene::{Scene, scene, scene_of};
use crate::client::{Phase, Terms};
use crate::machine::Writer;
use crate::machine::calls::Call;
use crate::time::ms;

/// The nodes of a scene with three. `C` leads both groups at first.
const A: Node = 1;
const B: Node = 3;
const C: Node = 2;
const META: GroupId = GroupId::METADATA;
const SHARD: GroupId = GroupId(1);
const NOTHING: [Message; 0] = [];
