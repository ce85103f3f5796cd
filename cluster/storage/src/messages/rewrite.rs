//! PURE. Makes one file from the needed messages of others, and decides when that is worth it.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use rookery_base::ids::GroupId;

use super::file::{Body, Directory, Run, Writer, part, shared_body};
use super::keys::{Key, Keys};

/// Small files are merged up to this size.
const MERGED_BYTES: u64 = 16 << 20;
/// Fewest and most files that are merged at once.
const MERGED_FILES: Range<usize> = 4..33;

/// A file in memory.
pub(super) struct Source<'a> {
    pub(super) directory: &'a Directory,
    pub(super) content: Bytes,
}

/// The result of [`rewrite`].
pub(super) struct Rewritten {
    /// `None` if no message is left.
    pub(super) content: Option<Bytes>,
    /// The first error of each damaged source, by its index. Damaged messages are left out.
    pub(super) damaged: BTreeMap<usize, io::Error>,
}

/// A file with those messages of `sources` that are among `keys`, each once.
pub(super) fn rewrite(group: GroupId, sources: &[Source<'_>], keys: &Keys) -> Rewritten {
    let mut parts: Vec<_> = sources.iter().map(|source| source.directory.among(keys).peekable()).collect();
    let mut shared: Vec<SharedBodies> = sources.iter().map(|_| SharedBodies::new()).collect();
    let (mut to, mut damaged) = (Writer::new(group), BTreeMap::new());
    loop {
        let firsts = parts.iter_mut().enumerate().filter_map(|(at, parts)| Some((parts.peek()?.0.start, at)));
        let Some((at, (part, run))) = firsts.min().and_then(|(_, at)| Some((at, parts[at].next()?))) else {
            return Rewritten { content: to.finish(), damaged };
        };
        let new = part.start.max(to.next_key())..part.end;
        if let Err(error) = copy(&sources[at].content, &run, &new, &mut shared[at], &mut to) {
            damaged.entry(at).or_insert(error);
        }
    }
}

/// Where the shared bodies of a source are in the new file, by where they were.
type SharedBodies = BTreeMap<(u64, u64), Range<u64>>;

/// Copies those messages of `run` that have `keys` and are not damaged.
fn copy(content: &Bytes, run: &Run, keys: &Range<Key>, shared: &mut SharedBodies, to: &mut Writer) -> io::Result<()> {
    let mut result = Ok(());
    let messages = run.messages(&part(content, &run.bytes)?)?;
    let keyed = (0..).map(|offset| run.keys.start.plus(offset)).zip(messages);
    for (key, (tag, body)) in keyed.filter(|(key, _)| keys.contains(key)) {
        match body {
            Body::Own(body) => to.add(key, tag, &body),
            Body::Shared(at) => match shared.get(&(at.start, at.end)) {
                Some(body) => to.add_shared(key, tag, body),
                None => match part(content, &at).and_then(|bytes| shared_body(at.start, &bytes)) {
                    Ok(body) => _ = shared.insert((at.start, at.end), to.add_and_share(key, tag, &body)),
                    Err(error) => result = Err(error),
                },
            },
        }
    }
    result
}

/// The bytes of a file's messages.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    pub(super) all: u64,
    /// Of those that are not finished.
    pub(super) kept: u64,
}

/// Which files to rewrite, as indexes into `files`. Each list becomes one file, or none if nothing in it is kept.
///
/// A file is rewritten when over half of it is finished. Small files are merged with others of about their size, so
/// that a message is written again only a few times.
pub(super) fn plan(files: &[Usage]) -> Vec<Vec<usize>> {
    let mut by_size: Vec<usize> = (0..files.len()).collect();
    by_size.sort_by_key(|at| files[*at].kept);
    let (empty, mut rest) = by_size.split_at(by_size.partition_point(|at| files[*at].kept == 0));
    let mut steps: Vec<Vec<usize>> = empty.iter().map(|at| vec![*at]).collect();
    while let Some(smallest) = rest.first().map(|at| files[*at]) {
        let mut sum = 0;
        let alike = rest.iter().take(MERGED_FILES.end - 1).take_while(|at| {
            let (Usage { all, kept }, before) = (files[**at], sum);
            // Whole files are read, so their finished bytes count too.
            sum += all;
            sum <= MERGED_BYTES && kept <= 2 * before.max(smallest.kept)
        });
        let count = Some(alike.count()).filter(|count| MERGED_FILES.contains(count)).unwrap_or(1);
        if count > 1 || smallest.kept < smallest.all / 2 {
            steps.push(rest[..count].to_vec());
        }
        rest = &rest[count..];
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full(bytes: u64) -> Usage {
        Usage { all: bytes, kept: bytes }
    }

    #[test]
    fn finished_files_go_and_mostly_finished_ones_are_rewritten() {
        let large = |kept: u64| Usage { all: 10 << 20, kept: kept << 20 };
        assert_eq!(plan(&[large(10), large(0), large(5), large(4), large(0)]), [[1], [4], [3]]);
    }

    #[test]
    fn small_files_are_merged_with_their_like() {
        assert!(plan(&[full(10), full(10), full(10), full(5000)]).is_empty());
        assert_eq!(plan(&[full(1), full(900), full(1000), full(1 << 20), full(1100), full(1200)]), [[1, 2, 4, 5]]);
        assert!(plan(&[full(5 << 20); 40]).is_empty());
    }

    #[test]
    fn a_trickle_makes_few_files_and_is_rewritten_a_few_times() {
        let (mut files, mut written, mut most_files) = (Vec::new(), 0, 0);
        for _ in 0..10_000 {
            files.push(full(1000));
            let steps = plan(&files);
            let merged: Vec<Usage> =
                steps.iter().map(|step| full(step.iter().map(|at| files[*at].all).sum())).collect();
            written += merged.iter().map(|file| file.all).sum::<u64>();
            let untouched = (0..files.len()).filter(|at| !steps.concat().contains(at));
            files = untouched.map(|at| files[at]).chain(merged).collect();
            most_files = most_files.max(files.len());
        }
        assert!(most_files <= 24 && written <= 12 * 10_000 * 1000, "{most_files} files, {written} bytes");
    }
}
