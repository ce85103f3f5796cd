//! The topics of the workload `jobs`: `jobs/QUEUE/KIND/NUMBER`. They tell consumers and the checker what becomes of a job.

/// One of the workload's named queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Queue {
    /// It has the default options.
    Plain,
    /// It has an acknowledgement timeout and a maximum of deliveries, and retries on an error code.
    Strict,
}

/// What every consumer does with a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It acknowledges the job.
    Good,
    /// It closes its connection.
    Crash,
    /// It answers with an error code.
    Error,
    /// It never answers.
    Silent,
}

impl Queue {
    pub const ALL: [Self; 2] = [Self::Plain, Self::Strict];

    /// Its name in the broker.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Strict => "strict",
        }
    }

    pub fn filter(self) -> String {
        format!("jobs/{}/#", self.name())
    }

    pub fn topic(self, kind: Kind, number: u64) -> String {
        format!("jobs/{}/{}/{number}", self.name(), kind.name())
    }
}

impl Kind {
    const ALL: [Self; 4] = [Self::Good, Self::Crash, Self::Error, Self::Silent];

    fn name(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Crash => "crash",
            Self::Error => "error",
            Self::Silent => "silent",
        }
    }
}

/// The queue and the kind of a job. `None` for the topics of other workloads.
pub fn parse(topic: &str) -> Option<(Queue, Kind)> {
    let (queue, rest) = topic.strip_prefix("jobs/")?.split_once('/')?;
    let (kind, _) = rest.split_once('/')?;
    Some((Queue::ALL.into_iter().find(|it| it.name() == queue)?, Kind::ALL.into_iter().find(|it| it.name() == kind)?))
}
