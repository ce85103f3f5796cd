//! `rookery bench`.

use rookery_bench::{BenchError, BenchOptions};

use crate::cli::Failure;

pub fn run(options: &BenchOptions) -> Result<(), Failure> {
    let report = rookery_bench::run(options).map_err(|error| match error {
        BenchError::Options(_) | BenchError::Credentials { .. } => Failure::usage(error),
        BenchError::Connect { ref server, .. } if server.contains("://") => {
            Failure::unreachable(error).hint("is the administration API of a node there?")
        }
        BenchError::Connect { .. } if options.url.is_some() => Failure::unreachable(error),
        BenchError::Connect { .. } => Failure::unreachable(error).hint("is a plain MQTT listener on there?"),
        _ => Failure::refused(error),
    })?;
    if options.json {
        println!("{}", report.to_json())
    } else {
        println!("{}", report.to_table())
    }
    Ok(())
}
