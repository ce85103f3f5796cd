use futures_util::FutureExt as _;
use proptest::prelude::*;
use rookery_base::ids::BrokerId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;
use crate::budgets::{Budgets, FREE_BYTES, Payer};

const PAYER: Payer = Payer::Broker(BrokerId(1));
const MOST: usize = 64 << 10;

/// Returns how many bytes the pipe took.
fn fill(pipe: &mut Pipe) -> usize {
    std::iter::from_fn(|| pipe.write(&[7; 5000]).now_or_never()).map(Result::unwrap).sum()
}

#[test]
fn a_buffer_counts_until_it_is_read_or_its_reader_is_gone() {
    let budgets = Budgets::new(0, 1 << 20);
    let (mut near, mut far) = Pipe::pair(MOST, &budgets.of(PAYER));
    near.write_all(&vec![7; MOST]).now_or_never().unwrap().unwrap();
    assert_eq!(budgets.stats().clients, MOST - FREE_BYTES);
    far.read_exact(&mut vec![0; MOST]).now_or_never().unwrap().unwrap();
    assert_eq!((far.reading.lock().bytes.capacity(), budgets.stats().clients), (0, 0));
    fill(&mut near);
    drop(far);
    assert_eq!(budgets.stats().clients, 0);
}

#[test]
fn a_buffer_is_kept_for_a_waiting_writer_until_the_reader_waits() {
    let (mut near, mut far) = Pipe::pair(MOST, &Budgets::unlimited().of(PAYER));
    assert_eq!(fill(&mut near), MOST);
    far.read_exact(&mut vec![0; MOST]).now_or_never().unwrap().unwrap();
    assert_eq!(far.reading.lock().bytes.capacity(), MOST);
    assert!(far.read_u8().now_or_never().is_none());
    assert_eq!(far.reading.lock().bytes.capacity(), 0);
}

#[test]
fn a_busy_pipe_gets_a_smaller_buffer_when_memory_becomes_short() {
    let budgets = Budgets::new(0, 2 << 20);
    let (mut near, mut far) = Pipe::pair(MOST, &budgets.of(PAYER));
    assert_eq!(fill(&mut near), MOST);
    let mut others = budgets.of(PAYER).hold();
    others.resize(800 << 10).unwrap();
    far.read_exact(&mut vec![0; MOST]).now_or_never().unwrap().unwrap();
    assert_eq!(fill(&mut near), LEAST_BYTES);
}

#[test]
fn slow_readers_leave_half_of_their_brokers_share_and_stay_open() {
    let budgets = Budgets::new(0, 4 << 20);
    let mut pipes = Vec::from_iter((0..200).map(|_| Pipe::pair(MOST, &budgets.of(PAYER))));
    let taken = Vec::from_iter(pipes.iter_mut().map(|(near, _)| fill(near)));
    assert_eq!(taken[0], MOST);
    assert!(taken.iter().all(|bytes| *bytes >= LEAST_BYTES), "{taken:?}");
    assert!(taken.iter().sum::<usize>() <= (1 << 20) + 200 * FREE_BYTES);
    assert!(budgets.of(PAYER).hold().resize(1 << 20).is_ok());
}

#[tokio::test]
async fn what_was_written_is_read_after_the_writer_is_gone() {
    let (mut near, mut far) = Pipe::pair(3, &Budgets::unlimited().of(PAYER));
    let mut read = Vec::new();
    let write = async move { near.write_all(b"more than fits").await };
    tokio::try_join!(far.read_to_end(&mut read), write).unwrap();
    assert_eq!(read, b"more than fits");
    assert!(far.is_closed());
    assert_eq!(far.write(b"x").await.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
}

#[tokio::test]
async fn a_waiting_writer_learns_that_the_reader_is_gone() {
    let (mut near, far) = Pipe::pair(1, &Budgets::unlimited().of(PAYER));
    let mut writing = tokio::task::JoinSet::new();
    writing.spawn(async move { near.write_all(b"ab").await });
    while far.readable() == 0 {
        tokio::task::yield_now().await;
    }
    drop(far);
    assert!(writing.join_next().await.unwrap().unwrap().is_err());
}

#[tokio::test]
async fn a_shutdown_leaves_the_other_direction_open() {
    let (mut near, mut far) = Pipe::pair(MOST, &Budgets::unlimited().of(PAYER));
    near.shutdown().await.unwrap();
    assert_eq!(far.read(&mut [0]).await.unwrap(), 0);
    far.write_all(b"x").await.unwrap();
    assert_eq!(near.read_u8().await.unwrap(), b'x');
}

proptest! {
    #[test]
    fn bytes_keep_their_order(most in 1..3000usize, steps in prop::collection::vec((0..900usize, 0..900usize), 0..40)) {
        let (mut near, mut far) = Pipe::pair(most, &Budgets::unlimited().of(PAYER));
        let (mut written, mut read) = (Vec::<u8>::new(), Vec::<u8>::new());
        for (to_write, to_read) in steps {
            let bytes = Vec::from_iter((written.len()..).take(to_write).map(|at| (at % 251) as u8));
            let (first, second) = bytes.split_at(to_write / 3);
            let taken = near.write_vectored(&[IoSlice::new(first), IoSlice::new(second)]).now_or_never().map_or(0, Result::unwrap);
            prop_assert_eq!(taken, to_write.min(most + read.len() - written.len()));
            written.extend(&bytes[..taken]);
            let mut into = vec![0; to_read];
            let count = far.read(&mut into).now_or_never().map_or(0, Result::unwrap);
            read.extend(&into[..count]);
        }
        prop_assert_eq!(read.len() + far.readable(), written.len());
        prop_assert!(written.starts_with(&read));
    }
}
