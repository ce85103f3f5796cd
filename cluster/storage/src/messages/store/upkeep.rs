//! Changes of a store's files: frees the space of finished messages, finds damage, and takes copies. All of it blocks.

use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::MessageStore;
use super::folder::File;
use super::pin::kept_with;
use crate::messages::file::Directory;
use crate::messages::keys::Keys;
use crate::messages::recent::Recent;
use crate::messages::rewrite::{Source, Usage, plan, rewrite};

impl MessageStore {
    /// The rewrites that are worth their cost now, each as the numbers of its files.
    pub fn plan_rewrites(&self) -> Vec<Vec<u64>> {
        let (files, retention, pins) = {
            let state = self.state.lock();
            (Vec::from_iter(state.files.values().cloned()), state.retention.clone(), state.pins.clone())
        };
        let kept = kept_with(&retention, &pins);
        let usage =
            |File { directory, .. }: &File| Usage { all: directory.bytes(), kept: directory.bytes_among(&kept) };
        let steps = plan(&files.iter().map(|file| usage(file)).collect::<Vec<_>>());
        steps.into_iter().map(|step| step.into_iter().map(|at| files[at].number).collect()).collect()
    }

    /// Replaces files by one with their messages that are not finished. Returns the bytes that it has read.
    ///
    /// # Errors
    /// Those of the disk. No message is lost.
    pub fn rewrite(&self, numbers: &[u64]) -> io::Result<u64> {
        let _rewriting = self.rewriting.lock();
        self.replace(numbers, true)
    }

    /// Reads a file, and replaces it by what is left of it if it is damaged. Returns the bytes that it has read.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn check(&self, number: u64) -> io::Result<u64> {
        let _rewriting = self.rewriting.lock();
        let read = self.replace(&[number], false)?;
        self.state.lock().suspects.remove(&number);
        Ok(read)
    }

    fn replace(&self, numbers: &[u64], also_if_intact: bool) -> io::Result<u64> {
        let (files, retention, pins) = {
            let state = self.state.lock();
            (
                Vec::from_iter(numbers.iter().filter_map(|it| state.files.get(it).cloned())),
                state.retention.clone(),
                state.pins.clone(),
            )
        };
        let kept = kept_with(&retention, &pins);
        let is_needed = |file: &&Arc<File>| file.directory.among(&kept).next().is_some();
        let needed: Vec<&File> = files.iter().filter(is_needed).map(Arc::as_ref).collect();
        let sources = needed.iter().map(|file| self.source(file)).collect::<io::Result<Vec<_>>>()?;
        let read = sources.iter().map(|source| source.content.len() as u64).sum();
        let rewritten = rewrite(self.group, &sources, &kept);
        if rewritten.damaged.is_empty() && !also_if_intact {
            return Ok(read);
        }
        if !rewritten.damaged.is_empty() && sources.len() > 1 {
            // The result may lack a message that is damaged in one file, although another file has it.
            return rewritten
                .damaged
                .keys()
                .try_fold(read, |read, at| Ok(read + self.replace(&[needed[*at].number], false)?));
        }
        rewritten.content.map_or(Ok(()), |content| self.add_file(&content))?;
        self.forget(numbers, !rewritten.damaged.is_empty());
        rewritten.damaged.iter().try_for_each(|(at, why)| self.folder.set_aside(needed[*at].number, why))?;
        files.iter().try_for_each(|file| self.folder.remove(file.number)).map(|()| read)
    }

    fn forget(&self, numbers: &[u64], loses_messages: bool) {
        let state = &mut *self.state.lock();
        Arc::make_mut(&mut state.files).retain(|number, _| !numbers.contains(number));
        state.suspects.retain(|number| !numbers.contains(number));
        if loses_messages {
            (state.revision, state.has_lost) = (state.revision + 1, true);
            // The saved snapshot may be older than the lost messages, and would not miss them.
            self.snapshot_due.notify_one();
        }
    }

    /// Adds a file that another replica has [copied](Self::copy).
    ///
    /// # Errors
    /// It is damaged, or the disk fails.
    pub fn add_copy(&self, content: &Bytes) -> io::Result<()> {
        let source = Source { directory: &Directory::of(self.group, content)?, content: content.clone() };
        let was_empty = self.state.lock().is_empty();
        match rewrite(self.group, &[source], &Keys::all()).damaged.pop_first() {
            Some((_, why)) => return Err(why),
            None => self.add_file(content)?,
        }
        if was_empty {
            self.upkeep_due.notify_one();
        }
        Ok(())
    }

    /// Removes all messages, because the replica has left its shard.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn clear(&self) -> io::Result<()> {
        let (_flushing, _rewriting) = (self.flushing.lock(), self.rewriting.lock());
        let files = {
            let state = &mut *self.state.lock();
            (state.recent, state.sealed, state.revision) = (Recent::default(), Vec::new(), state.revision + 1);
            state.retention = Arc::default();
            state.count_memory();
            state.share.set_freeing(false);
            std::mem::take(&mut state.files)
        };
        files.keys().try_for_each(|number| self.folder.remove(*number))?;
        self.folder.remove_damaged()
    }

    /// Removes the damaged files that were set aside, unless only a later snapshot can tell whether they are replaced.
    pub fn remove_damaged(&self) -> io::Result<()> {
        if self.state.lock().has_lost {
            return Ok(());
        }
        self.folder.remove_damaged()
    }

    /// The files of which a read has failed.
    pub fn suspects(&self) -> Vec<u64> {
        self.state.lock().suspects.iter().copied().collect()
    }

    /// The number of the first file after `number`.
    pub fn file_after(&self, number: u64) -> Option<u64> {
        self.state.lock().files.range(number + 1..).next().map(|(number, _)| *number)
    }

    /// Changes whenever messages may have been finished, or lost.
    pub fn revision(&self) -> u64 {
        self.state.lock().revision
    }

    /// Whether it neither has nor needs a message.
    pub fn is_unused(&self) -> bool {
        let state = self.state.lock();
        state.is_empty() && state.retention.needed.is_empty()
    }

    /// Asks for a snapshot if the space of the finished messages is worth one. Each call counts as a period of waiting.
    /// Returns whether there are finished messages.
    pub fn free_finished(&self) -> bool {
        let changes = &mut self.state.lock().changes;
        if changes.has_finished() && changes.count_period() {
            self.snapshot_due.notify_one();
        }
        changes.has_finished()
    }

    /// Asks for a snapshot or a flush if the store has more than its share of the node's memory. Returns whether it has.
    pub fn free_memory(&self) -> bool {
        let mut state = self.state.lock();
        let is_large = state.share.is_large();
        state.share.set_freeing(is_large);
        if is_large {
            self.ask_for_memory(&state);
        }
        is_large
    }
}
