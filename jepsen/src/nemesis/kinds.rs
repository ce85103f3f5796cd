//! The faults that the nemesis knows.

use rookery_check::family;

use crate::machine::abilities::Ability;
use crate::overload::Load;
use crate::servers::Mode;

/// How many nodes a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Share {
    One,
    /// As many as the cluster promises to bear.
    Minority,
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Partition {
    One,
    Halves,
    Region,
    OneWay,
    Ring,
    Flapping,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quality {
    Delay,
    Jitter,
    Loss,
}

/// A fault that lasts until the nemesis heals it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lasting {
    Kill(Share),
    Pause(Share),
    Stop(Share),
    Power(Share),
    Vanish,
    Partition(Partition),
    Network(Quality),
    Clock,
    DiskFull,
    DiskReserve,
    DiskSlow,
    DiskHung,
    Server(Mode),
}

/// A fault of several steps, mostly from the manual, which need a healthy cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Procedure {
    FlipBit,
    OldCopy,
    Grow,
    Shrink,
    Replace,
    /// Nodes die one after another, with the grace time between them.
    Die,
    Drain,
    /// Each node is drained and restarted, as the package does it.
    RollingDrain,
    RollingRestart,
    Upgrade,
    /// Brokers move to other homes, and back.
    Move,
    /// This hits right after a new session's first SUBACK, and again after the first PUBACK of a message for it.
    AtFirstAcks(Lasting),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Lasting(Lasting),
    Procedure(Procedure),
    Overload(Load),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The name begins with that of its family.
    pub name: &'static str,
    pub action: Action,
}

const fn lasting(name: &'static str, fault: Lasting) -> Fault {
    Fault { name, action: Action::Lasting(fault) }
}

const fn procedure(name: &'static str, fault: Procedure) -> Fault {
    Fault { name, action: Action::Procedure(fault) }
}

const fn overload(name: &'static str, load: Load) -> Fault {
    Fault { name, action: Action::Overload(load) }
}

pub const FAULTS: [Fault; 55] = [
    lasting("kill-one", Lasting::Kill(Share::One)),
    lasting("kill-minority", Lasting::Kill(Share::Minority)),
    lasting("kill-all", Lasting::Kill(Share::All)),
    procedure("kill-first-ack", Procedure::AtFirstAcks(Lasting::Kill(Share::All))),
    lasting("pause-one", Lasting::Pause(Share::One)),
    lasting("pause-minority", Lasting::Pause(Share::Minority)),
    lasting("pause-all", Lasting::Pause(Share::All)),
    lasting("stop-one", Lasting::Stop(Share::One)),
    lasting("stop-all", Lasting::Stop(Share::All)),
    procedure("stop-rolling", Procedure::RollingRestart),
    lasting("partition-one", Lasting::Partition(Partition::One)),
    lasting("partition-halves", Lasting::Partition(Partition::Halves)),
    lasting("partition-region", Lasting::Partition(Partition::Region)),
    lasting("partition-one-way", Lasting::Partition(Partition::OneWay)),
    lasting("partition-ring", Lasting::Partition(Partition::Ring)),
    lasting("partition-flapping", Lasting::Partition(Partition::Flapping)),
    lasting("partition-vanish", Lasting::Vanish),
    lasting("network-delay", Lasting::Network(Quality::Delay)),
    lasting("network-jitter", Lasting::Network(Quality::Jitter)),
    lasting("network-loss", Lasting::Network(Quality::Loss)),
    lasting("clock", Lasting::Clock),
    lasting("power-one", Lasting::Power(Share::One)),
    lasting("power-minority", Lasting::Power(Share::Minority)),
    lasting("power-all", Lasting::Power(Share::All)),
    procedure("power-first-ack", Procedure::AtFirstAcks(Lasting::Power(Share::All))),
    lasting("disk-full", Lasting::DiskFull),
    lasting("disk-reserve", Lasting::DiskReserve),
    lasting("disk-slow", Lasting::DiskSlow),
    lasting("disk-hung", Lasting::DiskHung),
    procedure("disk-flip", Procedure::FlipBit),
    procedure("disk-old-copy", Procedure::OldCopy),
    procedure("members-grow", Procedure::Grow),
    procedure("members-shrink", Procedure::Shrink),
    procedure("members-replace", Procedure::Replace),
    procedure("members-die", Procedure::Die),
    procedure("drain-one", Procedure::Drain),
    procedure("drain-rolling", Procedure::RollingDrain),
    procedure("move", Procedure::Move),
    procedure("upgrade", Procedure::Upgrade),
    lasting("server-down", Lasting::Server(Mode::Down)),
    lasting("server-slow", Lasting::Server(Mode::Slow)),
    lasting("server-wrong", Lasting::Server(Mode::Wrong)),
    overload("overload-connects", Load::Connects),
    overload("overload-storm", Load::Storm),
    overload("overload-subscribes", Load::Subscribes),
    overload("overload-queued", Load::Queued),
    overload("overload-retained", Load::Retained),
    overload("overload-bulk", Load::Bulk),
    overload("overload-broadcasts", Load::Broadcasts),
    overload("overload-http", Load::Http),
    overload("overload-batches", Load::Batches),
    overload("overload-readers", Load::Readers),
    overload("overload-churn", Load::Churn),
    overload("overload-cpu", Load::Cpu),
    overload("overload-disk", Load::Disk),
];

/// The families, in the order of [`FAULTS`].
pub fn families() -> Vec<&'static str> {
    let mut families: Vec<_> = FAULTS.iter().map(|fault| family(fault.name)).collect();
    families.dedup();
    families
}

impl Fault {
    /// What the machine must be able to do for it.
    pub fn needs(self) -> Option<Ability> {
        match self.action {
            Action::Lasting(Lasting::Vanish | Lasting::Partition(_) | Lasting::Network(_)) => Some(Ability::Network),
            Action::Lasting(Lasting::DiskFull | Lasting::DiskReserve | Lasting::DiskSlow | Lasting::DiskHung) => {
                Some(Ability::Disk)
            }
            Action::Lasting(Lasting::Power(_)) => Some(Ability::Power),
            Action::Lasting(Lasting::Clock) => Some(Ability::Clock),
            Action::Procedure(Procedure::AtFirstAcks(fault)) => lasting(self.name, fault).needs(),
            Action::Overload(_) => Some(Ability::Throttle),
            _ => None,
        }
    }

    /// The fewest nodes with which it makes sense.
    pub fn least_nodes(self) -> u32 {
        use Lasting::{Kill, Pause, Power};
        match self.action {
            Action::Lasting(Kill(Share::Minority) | Pause(Share::Minority) | Power(Share::Minority)) => 3,
            Action::Lasting(Lasting::Partition(Partition::Ring)) => 3,
            Action::Procedure(Procedure::FlipBit | Procedure::OldCopy | Procedure::Replace) => 3,
            Action::Procedure(Procedure::Drain | Procedure::RollingDrain | Procedure::Move) => 3,
            Action::Lasting(Lasting::Partition(_) | Lasting::Network(_)) => 2,
            _ => 1,
        }
    }

    /// Whether `second` can begin and end while this fault lasts.
    pub fn goes_with(self, second: Fault) -> bool {
        use Lasting::{Clock, Network, Partition, Server};
        match (self.action, second.action) {
            (_, Action::Procedure(_) | Action::Overload(_)) => false,
            (Action::Procedure(Procedure::Drain | Procedure::Move) | Action::Overload(_), _) => true,
            (Action::Procedure(_), Action::Lasting(second)) => matches!(second, Server(_)),
            (Action::Lasting(first), Action::Lasting(second)) => !matches!(
                (first, second),
                (Partition(_), Partition(_)) | (Network(_), Network(_)) | (Server(_), Server(_)) | (Clock, Clock)
            ),
        }
    }

    pub fn is_overload(self) -> bool {
        matches!(self.action, Action::Overload(_))
    }

    pub fn needs_regions(self) -> bool {
        self.action == Action::Lasting(Lasting::Partition(Partition::Region))
    }

    pub fn needs_newcomers(self) -> bool {
        matches!(self.action, Action::Procedure(Procedure::AtFirstAcks(_)))
    }

    /// Whether it makes a node lose data that it had synced.
    pub fn damages_data(self) -> bool {
        matches!(self.action, Action::Procedure(Procedure::FlipBit | Procedure::OldCopy))
    }
}

/// One word of `--faults`: a fault, a family of faults, `all` or `none`. Or two faults with a `+` between them.
/// `all` leaves out overload, which changes the settings of the nodes.
#[derive(Clone, Debug)]
pub struct Choice {
    pub word: String,
    /// They take turns, or go together if `is_pair`.
    pub faults: Vec<Fault>,
    pub is_pair: bool,
}

impl std::str::FromStr for Choice {
    type Err = String;

    fn from_str(word: &str) -> Result<Self, String> {
        let word = word.trim().to_lowercase();
        if let Some((first, second)) = word.split_once('+') {
            return match (&first.parse::<Self>()?.faults[..], &second.parse::<Self>()?.faults[..]) {
                (&[first], &[second]) if first.goes_with(second) => {
                    Ok(Self { word, faults: vec![first, second], is_pair: true })
                }
                ([_], [_]) => Err("the second fault cannot begin while the first one lasts".to_owned()),
                _ => Err("a + needs the name of one fault on each side".to_owned()),
            };
        }
        let is_meant = |fault: &Fault| {
            [fault.name, family(fault.name)].contains(&word.as_str())
                || (word == "all" && !fault.is_overload())
                || fault.name.strip_prefix("network-") == Some(&word)
        };
        let faults: Vec<Fault> = FAULTS.into_iter().filter(is_meant).collect();
        if faults.is_empty() && word != "none" {
            return Err(format!(
                "no such fault; the families are {}, and `doctor` lists their faults",
                families().join(", ")
            ));
        }
        Ok(Self { word, faults, is_pair: false })
    }
}
