//! The header of the PROXY protocol, version 1 or 2, in which a proxy names the client of a connection.
//! (<https://www.haproxy.org/download/3.2/doc/proxy-protocol.txt>)

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncReadExt};

use super::Failure;

/// The first bytes of a header.
const SIGNATURE: [u8; 12] = *b"\r\n\r\n\0\r\nQUIT\n";
/// The first bytes of a version 1 header.
const VERSION_1: &[u8] = b"PROXY ";
/// The shortest header of either version.
const LEAST_BYTES: usize = "PROXY UNKNOWN\r\n".len();
/// The longest line of version 1.
const MAX_LINE_BYTES: usize = 107;
/// The extra field with the host name that the client has asked for.
const AUTHORITY: u8 = 0x02;
/// The field about TLS, a field inside it, and its flags for a certificate in this or in the resumed handshake.
const TLS: u8 = 0x20;
const COMMON_NAME: u8 = 0x22;
const HAS_CERTIFICATE: u8 = 0x02 | 0x04;
/// Bytes of the signature, the version and command, the address family, and the length of the rest.
const FIXED_BYTES: usize = 16;
/// Largest rest: addresses and extra fields (TLVs), among them the names in a certificate.
const MAX_REST_BYTES: usize = 4096;
/// Two IPv4 addresses and two ports.
const IPV4_BYTES: usize = 12;
/// Two IPv6 addresses and two ports.
const IPV6_BYTES: usize = 36;
/// Two paths.
const UNIX_BYTES: usize = 216;

/// What has been read of a header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Header {
    /// It is incomplete: it has at least this many bytes.
    Needs(usize),
    /// All of it.
    Whole(Proxied),
}

/// What a proxy says of its client. It says nothing if the connection is its own, such as a health check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proxied {
    /// The client's address, if it has one in IP.
    pub from: Option<SocketAddr>,
    /// The host name that it has asked for, in lower case.
    pub server_name: Option<Arc<str>>,
    /// The common name in the client's certificate, if the proxy has verified one.
    pub certified: Option<Arc<str>>,
}

/// Reads the bytes that have arrived so far.
///
/// # Errors
/// [`Failure::Proxy`]: they are not a header.
pub fn parse(read: &[u8]) -> Result<Header, Failure> {
    let begins = |with: &[u8]| with.iter().zip(read).all(|(wanted, found)| wanted == found);
    match () {
        () if begins(VERSION_1) => version_1(read),
        () if begins(&SIGNATURE) => version_2(read),
        () => Err(Failure::Proxy),
    }
}

fn version_1(read: &[u8]) -> Result<Header, Failure> {
    let Some(end) = read.windows(2).take(MAX_LINE_BYTES - 1).position(|pair| pair == b"\r\n") else {
        let needed = read.len() + if read.ends_with(b"\r") { 1 } else { 2 };
        return if needed > MAX_LINE_BYTES { Err(Failure::Proxy) } else { Ok(Header::Needs(needed.max(LEAST_BYTES))) };
    };
    let from = match Vec::from_iter(String::from_utf8_lossy(&read[..end]).split(' '))[..] {
        [_, "UNKNOWN", ..] => None,
        [_, "TCP4" | "TCP6", ip, _, port, _] => {
            let (ip, port) = ip.parse::<IpAddr>().ok().zip(port.parse().ok()).ok_or(Failure::Proxy)?;
            Some(SocketAddr::new(ip.to_canonical(), port))
        }
        _ => return Err(Failure::Proxy),
    };
    Ok(Header::Whole(Proxied { from, ..Proxied::default() }))
}

fn version_2(read: &[u8]) -> Result<Header, Failure> {
    let Some((fixed, rest)) = read.split_at_checked(FIXED_BYTES) else { return Ok(Header::Needs(FIXED_BYTES)) };
    let length = usize::from(u16::from_be_bytes([fixed[14], fixed[15]]));
    let least = match (fixed[12], fixed[13]) {
        (0x20, _) | (0x21, 0x00..=0x02) => 0,
        (0x21, 0x10..=0x12) => IPV4_BYTES,
        (0x21, 0x20..=0x22) => IPV6_BYTES,
        (0x21, 0x30..=0x32) => UNIX_BYTES,
        _ => return Err(Failure::Proxy),
    };
    if !(least..=MAX_REST_BYTES).contains(&length) {
        return Err(Failure::Proxy);
    }
    if rest.len() < length {
        return Ok(Header::Needs(FIXED_BYTES + length));
    }
    let from = match least {
        IPV4_BYTES => source::<4>(rest),
        IPV6_BYTES => source::<16>(rest),
        _ => None,
    };
    let fields = if fixed[12] == 0x21 { &rest[least..length] } else { &[] };
    Ok(Header::Whole(Proxied { from, server_name: authority(fields), certified: certified(fields) }))
}

/// The value of one of the fields that follow the addresses.
fn field(mut fields: &[u8], wanted: u8) -> Option<&[u8]> {
    loop {
        let (&[kind, high, low], rest) = fields.split_first_chunk()?;
        let (value, rest) = rest.split_at_checked(u16::from_be_bytes([high, low]).into())?;
        if kind == wanted {
            return Some(value);
        }
        fields = rest;
    }
}

fn authority(fields: &[u8]) -> Option<Arc<str>> {
    let name = std::str::from_utf8(field(fields, AUTHORITY)?).ok()?.trim_end_matches('.');
    (1..=253).contains(&name.len()).then(|| name.to_ascii_lowercase().into())
}

fn certified(fields: &[u8]) -> Option<Arc<str>> {
    // The four bytes are the result of the proxy's check.
    let [flags, 0, 0, 0, 0, inner @ ..] = field(fields, TLS)? else { return None };
    std::str::from_utf8(field(inner, COMMON_NAME)?).ok().filter(|_| flags & HAS_CERTIFICATE != 0).map(Arc::from)
}

/// The source address. Source and destination address come first, then their ports.
fn source<const BYTES: usize>(addresses: &[u8]) -> Option<SocketAddr>
where
    IpAddr: From<[u8; BYTES]>,
{
    let ip = IpAddr::from(*addresses.first_chunk::<BYTES>()?).to_canonical();
    let port = addresses.get(2 * BYTES..)?.first_chunk::<2>()?;
    Some(SocketAddr::new(ip, u16::from_be_bytes(*port)))
}

/// Reads a header from `stream` and nothing after it.
pub(super) async fn read_header(stream: &mut (impl AsyncRead + Unpin)) -> Result<Proxied, Failure> {
    let mut read = Vec::with_capacity(FIXED_BYTES + IPV6_BYTES);
    loop {
        let needed = match parse(&read)? {
            Header::Whole(proxied) => return Ok(proxied),
            Header::Needs(needed) => needed,
        };
        let missing = (needed - read.len()) as u64;
        if (&mut *stream).take(missing).read_buf(&mut read).await.map_err(|_| Failure::Gone)? == 0 {
            return Err(Failure::Gone);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(version: u8, family: u8, rest: &[u8]) -> Vec<u8> {
        let length = (rest.len() as u16).to_be_bytes();
        [&SIGNATURE[..], &[version, family], &length, rest].concat()
    }

    const V4: [u8; 12] = [192, 0, 2, 7, 198, 51, 100, 1, 0x12, 0x34, 0x22, 0xb3];

    const LOCAL: Header = Header::Whole(Proxied { from: None, server_name: None, certified: None });

    fn of(from: &str) -> Header {
        Header::Whole(Proxied { from: from.parse().ok(), server_name: None, certified: None })
    }

    fn v6() -> Vec<u8> {
        let source: std::net::Ipv6Addr = "2001:db8::7".parse().unwrap();
        [&source.octets()[..], &[0; 16], &[0x12, 0x34, 0, 0]].concat()
    }

    #[test]
    fn the_source_is_what_counts() {
        let tlvs = b"\x03\x00\x04\xde\xad\xbe\xef\x20\x00\x02xx";
        let cases = [
            (header(0x21, 0x11, &V4), of("192.0.2.7:4660")),
            (header(0x21, 0x11, &[&V4[..], tlvs].concat()), of("192.0.2.7:4660")),
            (header(0x21, 0x21, &v6()), of("[2001:db8::7]:4660")),
            (header(0x21, 0x21, &[&v6()[..], tlvs].concat()), of("[2001:db8::7]:4660")),
            (b"PROXY TCP4 192.0.2.7 192.0.2.8 4660 2\r\n".to_vec(), of("192.0.2.7:4660")),
            (b"PROXY TCP6 2001:db8::7 ::1 4660 22\r\n".to_vec(), of("[2001:db8::7]:4660")),
            (b"PROXY UNKNOWN\r\n".to_vec(), LOCAL),
            (header(0x21, 0x12, &V4), of("192.0.2.7:4660")),
            (
                header(0x21, 0x31, &[&[0; 216][..], tlvs, b"\x02\0\x04A.b."].concat()),
                Header::Whole(Proxied { from: None, server_name: Some("a.b".into()), certified: None }),
            ),
            (header(0x20, 0x00, &[]), LOCAL),
            (header(0x20, 0x11, &V4), LOCAL),
            (header(0x20, 0x11, b"junk"), LOCAL),
            (header(0x21, 0x00, tlvs), LOCAL),
        ];
        for (bytes, expected) in cases {
            assert_eq!(parse(&bytes), Ok(expected), "{bytes:x?}");
            for end in 0..bytes.len() {
                let Ok(Header::Needs(needed)) = parse(&bytes[..end]) else { panic!("{end} of {bytes:x?}") };
                assert!(end < needed && needed <= bytes.len(), "{end} of {bytes:x?}");
            }
        }
        let mut mapped = v6();
        mapped[..16].copy_from_slice(&"::ffff:192.0.2.7".parse::<std::net::Ipv6Addr>().unwrap().octets());
        assert_eq!(parse(&header(0x21, 0x21, &mapped)), Ok(of("192.0.2.7:4660")));
    }

    #[test]
    fn what_is_no_header_is_refused_as_soon_as_that_is_known() {
        let too_long = [0; MAX_REST_BYTES + 1];
        let mut other_signature = header(0x21, 0x11, &V4);
        other_signature[11] = b'\r';
        for bad in [
            b"\x10\x0d\x00\x04MQTT".to_vec(),
            b"GET / HTTP/1.1\r\n".to_vec(),
            b"\r\n\r\n\0\r\nQUIX".to_vec(),
            other_signature,
            header(0x11, 0x11, &V4),
            header(0x31, 0x11, &V4),
            header(0x22, 0x11, &V4),
            header(0x21, 0x13, &V4),
            header(0x21, 0x41, &V4),
            b"PROXY TCP4 192.0.2.7 192.0.2.8 70000 2\r\n".to_vec(),
            b"PROXY TCP4 192.0.2.7\r\n".to_vec(),
            [b"PROXY UNKNOWN ", &[b'x'; 100][..]].concat(),
            header(0x21, 0x11, &V4[..11]),
            header(0x21, 0x21, &v6()[..35]),
            header(0x20, 0x00, &too_long)[..FIXED_BYTES].to_vec(),
        ] {
            assert_eq!(parse(&bad), Err(Failure::Proxy), "{bad:x?}");
        }
        assert_eq!(parse(&header(0x20, 0x00, &too_long[1..])), Ok(LOCAL));
    }

    #[test]
    fn only_a_verified_certificate_has_a_name() {
        let name = |flags, result| certified(&[TLS, 0, 9, flags, 0, 0, 0, result, COMMON_NAME, 0, 1, b'a']);
        assert_eq!([name(7, 0), name(5, 0), name(1, 0), name(7, 21)], [Some("a".into()), Some("a".into()), None, None]);
    }
}
