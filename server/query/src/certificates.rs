//! The queries for the certificates and names that a node uses.

use std::time::Duration;

use rookery_net::Purpose;
use serde::{Deserialize, Serialize};

use crate::{Numbered, PROMPT};

/// Asks for warnings about certificates that expire soon, and about files that the node cannot use.
#[derive(Clone, Serialize, Deserialize)]
pub struct CertificateWarnings;

impl Numbered for CertificateWarnings {
    const NUMBER: u8 = 37;
    const DEADLINE: Duration = PROMPT;
    const PURPOSE: Purpose = Purpose::Control;
    type Response = Vec<CertificateWarning>;
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CertificateWarning {
    pub text: String,
    /// Whether it is about the node's own files, and not about the metadata.
    pub is_local: bool,
}

/// Asks for the node's `node.names` and `api.names`.
#[derive(Clone, Serialize, Deserialize)]
pub struct HostNames;

impl Numbered for HostNames {
    const NUMBER: u8 = 38;
    const DEADLINE: Duration = PROMPT;
    type Response = Vec<String>;
}
