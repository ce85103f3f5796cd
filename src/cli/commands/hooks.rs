//! The rules of on-publish hooks as flags.

use clap::Args;

use crate::cli::args::HeaderFlags;

/// Which messages go to the hook, and what happens when it fails.
#[derive(Clone, Debug, Default, Args)]
pub struct HookFlags {
    /// Only messages to topics that match this filter go to the webhook; may be repeated. `#`: all messages.
    #[arg(long, value_name = "FILTER")]
    pub on_publish_topics: Vec<String>,
    /// What happens to messages when the webhook gives no valid response: `drop`, as for a new broker, or `deliver`
    /// unchanged.
    #[arg(long, value_name = "WHAT", value_parser = ["drop", "deliver"], ignore_case = true)]
    pub on_publish_failure: Option<String>,
    #[command(flatten)]
    pub headers: HeaderFlags,
}
