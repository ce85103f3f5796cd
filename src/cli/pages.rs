//! Reads lists page by page.

use clap::Args;
use rookery_base::plain::plain;
use rookery_telemetry::tell;

use super::Failure;

/// Rows that one call asks for.
const PER_CALL: u32 = 1000;
/// Largest reply, bytes, instead of gRPC's usual 4 MiB. A node of release 0.1.0 sends whole lists, and one hub or
/// ingest can have hundreds of kilobytes.
pub(crate) const MAX_REPLY_BYTES: usize = 1 << 30;

/// The part of a list to show.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Paging {
    /// Maximum number of rows. Default: all.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// Continue a list from the position that the previous command with --limit printed.
    #[arg(long, value_name = "POSITION")]
    after: Option<String>,
}

impl Paging {
    /// Shows at most so many rows, unless the user has chosen a limit.
    pub(crate) fn or_limit(self, limit: u32) -> Self {
        Self { limit: self.limit.or(Some(limit)), ..self }
    }

    /// The rows. `fetch` gets a position and a number of rows, and returns such a page with the next position.
    pub(crate) fn read<T>(
        &self,
        mut fetch: impl FnMut(String, u32) -> Result<(Vec<T>, String), Failure>,
    ) -> Result<Vec<T>, Failure> {
        let (mut rows, mut after) = (Vec::new(), self.after.clone().unwrap_or_default());
        let limit = self.limit.map_or(usize::MAX, |limit| limit as usize);
        loop {
            let (page, next) = fetch(after, (limit - rows.len()).min(PER_CALL as usize) as u32)?;
            rows.extend(page);
            if rows.len() > limit {
                return Err(Failure::refused("this node runs an earlier release, which has no pages for this list")
                    .hint("leave out --limit"));
            }
            if next.is_empty() {
                return Ok(rows);
            }
            if rows.len() == limit {
                tell(&format!("there is more: continue with --after '{}'", plain(&next).replace('\'', r"'\''")));
                return Ok(rows);
            }
            after = next;
        }
    }
}

/// The rows of a list: calls a method whose request has `after` and `most`, and whose reply has `next`. A closure at the
/// end sees each reply.
macro_rules! read_pages {
    ($api:expr, $paging:expr, $client:ident.$method:ident($message:expr).$rows:ident $(, $each:expr)?) => {{
        let mut message = $message;
        $paging.read(|after, most| {
            (message.after, message.most) = (after, most);
            let reply = $crate::cli::connect::call!($api, $client.$method(message))?;
            $($each(&reply);)?
            Ok((reply.$rows, reply.next))
        })
    }};
}
pub(crate) use read_pages;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_read_up_to_the_limit_or_the_end() {
        let read = |limit, after: Option<&str>| {
            let rows = Paging { limit, after: after.map(str::to_owned) }.read(|after, most| {
                assert!((1..=PER_CALL).contains(&most));
                let first = after.parse().unwrap_or(0);
                let end = (first + most).min(2500);
                Ok(((first..end).collect(), if end < 2500 { end.to_string() } else { String::new() }))
            });
            rows.ok().unwrap()
        };
        assert!(read(None, None).into_iter().eq(0..2500));
        assert!(read(Some(1001), Some("7")).into_iter().eq(7..1008));
    }
}
