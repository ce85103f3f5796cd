//! Frames and records.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use rookery_base::clock::UnixMillis;
use rookery_ingest::frame::{self, Frames};
use rookery_ingest::record::Segment;

pub const TIME: UnixMillis = UnixMillis(1_700_000_000_000);

pub fn seeded() -> ProptestConfig {
    ProptestConfig { rng_seed: RngSeed::Fixed(16), failure_persistence: None, ..ProptestConfig::default() }
}

pub fn segment(bodies: &[impl AsRef<[u8]>]) -> Segment {
    let mut frames = Frames::default();
    bodies.iter().for_each(|body| frames.push_http(body.as_ref()));
    Segment::read(frames.at(TIME).into())
}

#[test]
fn frames_have_the_documented_bytes() {
    let mut frames = Frames::default();
    frames.push_http(br#"{"a":1}"#);
    frames.push_mqtt("s/t", br#"{"a":1}"#);
    let mut bytes = frames.at(TIME);
    let expected = "00000018 cff7d56a 00 0000018bcfe56800 7b2261223a317d \
                    0000001d 329319f0 03 0000018bcfe56800 0003 732f74 7b2261223a317d";
    assert_eq!(bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat(), expected.replace(' ', ""));

    bytes[8] = 2;
    let unknown = Segment::read(bytes.into());
    assert_eq!(unknown.frames().count(), 2);
    assert_eq!(unknown.records().map(|record| record.topic).collect::<Vec<_>>(), [Some("s/t")]);
}

#[test]
fn only_json_is_split_into_records() {
    let records = |body: &[u8]| segment(&[body]).records().map(|it| it.payload.to_vec()).collect::<Vec<_>>();
    assert_eq!(records(b"\xef\xbb\xbf1\r\n \r\n [2] \r\nno"), [&b"1"[..], b" [2] ", b"no"]);
    let whole: [&[u8]; 10] = [
        b"{\n\"a\": 1\n}\n",
        b"[{}, {}]",
        b"1\0",
        b"1\nno\n",
        b"\n",
        b"",
        b"2026-12-18",
        b"[12] [INFO] started\n[13] ready\n",
        b"\x08\x96\x01\n{}\n\x12",
        b"1\0\n2\0",
    ];
    for body in whole {
        assert_eq!(records(body), [body]);
    }
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn the_frames_before_a_torn_end_count(bodies: Vec<Vec<u8>>, cut: prop::sample::Index, junk: Vec<u8>) {
        let whole = segment(&bodies).bytes().clone();
        let cut = cut.index(whole.len() + 1);
        let ends = bodies.iter().scan(0, |end, body| {
            *end += frame::HEADER_BYTES + body.len();
            Some(*end)
        });
        let kept = ends.take_while(|end| *end <= cut).count();
        prop_assert_eq!(Segment::read(whole.slice(..cut)).frames().count(), kept);
        let torn = Segment::read([&whole[..cut], &junk].concat().into());
        prop_assert!(torn.frames().count() >= kept);
        prop_assert!(torn.frames().zip(&bodies).all(|(frame, body)| frame.payload == body));
    }
}
