//! Which addresses a tenant may make a node connect to.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use rookery_config::Network;

/// Whether a node may connect to `address`, which belongs to a URL that a tenant gave.
///
/// # Errors
/// What kind of address it is, such as "a private address".
pub(super) fn check(address: IpAddr, allowed: &[Network]) -> Result<(), &'static str> {
    if is_allowed(address, allowed) {
        return Ok(());
    }
    // The system connects to an IPv4-mapped address over IPv4.
    let special = match address.to_canonical() {
        IpAddr::V4(v4) => special_v4(v4),
        IpAddr::V6(v6) => special_v6(v6),
    };
    special.map_or(Ok(()), Err)
}

/// Whether nodes connect to `address` without `outbound.allow`.
pub fn is_public(address: IpAddr) -> bool {
    check(address, &[]).is_ok()
}

/// Whether the node's settings name `address`.
pub(super) fn is_allowed(address: IpAddr, allowed: &[Network]) -> bool {
    allowed.iter().any(|network| network.contains(address.to_canonical()))
}

fn special_v4(address: Ipv4Addr) -> Option<&'static str> {
    Some(match address.octets() {
        [0, ..] => "an unspecified address",
        [10, ..] | [172, 16..=31, ..] | [192, 168, ..] => "a private address",
        [100, 64..=127, ..] => "an address inside a carrier's network",
        [127, ..] => "a loopback address",
        [168, 63, 129, 16] => "an address for metadata",
        [169, 254, ..] => "a link-local address",
        [192, 0, 2, _] | [198, 51, 100, _] | [203, 0, 113, _] => "an address for documentation",
        [192, 0, 0, _] | [192, 88, 99, _] | [198, 18..=19, ..] => "a reserved address",
        [224..=239, ..] => "a multicast address",
        [255, 255, 255, 255] => "the broadcast address",
        [240..=255, ..] => "a reserved address",
        _ => return None,
    })
}

fn special_v6(address: Ipv6Addr) -> Option<&'static str> {
    Some(match address.segments() {
        [0, 0, 0, 0, 0, 0, 0, 0] => "an unspecified address",
        [0, 0, 0, 0, 0, 0, 0, 1] => "a loopback address",
        // NAT64: a translator connects to the IPv4 address in the last 32 bits.
        [0x64, 0xff9b, 0, 0, 0, 0, high, low] => {
            return special_v4(Ipv4Addr::from_bits(u32::from(high) << 16 | u32::from(low)));
        }
        [0xfc00..=0xfdff, ..] => "a private address",
        [0xfe80..=0xfebf, ..] => "a link-local address",
        [0xff00..=0xffff, ..] => "a multicast address",
        [0x2001, 0xdb8, ..] | [0x3fff, 0..=0xfff, ..] => "an address for documentation",
        // Teredo and 6to4, whose addresses contain IPv4 addresses, among others.
        [0x2001, 0..=0x1ff, ..] | [0x2002, ..] => "a reserved address",
        // All public addresses are in 2000::/3.
        [0x2000..=0x3fff, ..] => return None,
        _ => "a reserved address",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn what(address: &str, allowed: &[&str]) -> Result<(), &'static str> {
        let allowed: Vec<Network> = allowed.iter().map(|network| network.parse().unwrap()).collect();
        check(address.parse().unwrap(), &allowed)
    }

    #[test]
    fn only_public_addresses_are_good() {
        for public in [
            "1.1.1.1",
            "9.255.255.255",
            "100.63.255.255",
            "100.128.0.0",
            "172.15.0.1",
            "172.32.0.1",
            "192.0.1.1",
            "198.20.0.1",
            "223.255.255.255",
            "::ffff:1.1.1.1",
            "64:ff9b::1.1.1.1",
            "2001:200::1",
            "2606:4700::1",
            "2a00::1",
        ] {
            assert_eq!(what(public, &[]), Ok(()), "{public}");
        }
        for (address, kind) in [
            ("0.0.0.0", "an unspecified address"),
            ("0.1.2.3", "an unspecified address"),
            ("10.0.0.1", "a private address"),
            ("172.16.0.1", "a private address"),
            ("172.31.255.255", "a private address"),
            ("192.168.0.1", "a private address"),
            ("100.64.0.1", "an address inside a carrier's network"),
            ("100.100.100.200", "an address inside a carrier's network"),
            ("127.0.0.1", "a loopback address"),
            ("127.255.0.1", "a loopback address"),
            ("168.63.129.16", "an address for metadata"),
            ("169.254.169.254", "a link-local address"),
            ("192.0.0.192", "a reserved address"),
            ("192.0.2.1", "an address for documentation"),
            ("198.18.0.1", "a reserved address"),
            ("198.51.100.1", "an address for documentation"),
            ("203.0.113.1", "an address for documentation"),
            ("224.0.0.1", "a multicast address"),
            ("239.255.255.255", "a multicast address"),
            ("240.0.0.1", "a reserved address"),
            ("255.255.255.255", "the broadcast address"),
            ("::", "an unspecified address"),
            ("::1", "a loopback address"),
            ("::127.0.0.1", "a reserved address"),
            ("::ffff:127.0.0.1", "a loopback address"),
            ("::ffff:169.254.169.254", "a link-local address"),
            ("::ffff:0:10.0.0.1", "a reserved address"),
            ("64:ff9b::127.0.0.1", "a loopback address"),
            ("64:ff9b::10.0.0.1", "a private address"),
            ("64:ff9b:1::1.1.1.1", "a reserved address"),
            ("100::1", "a reserved address"),
            ("2001::1", "a reserved address"),
            ("2001:db8::1", "an address for documentation"),
            ("2002:7f00:1::1", "a reserved address"),
            ("3fff::1", "an address for documentation"),
            ("fd00:ec2::254", "a private address"),
            ("fe80::1", "a link-local address"),
            ("fec0::1", "a reserved address"),
            ("ff02::1", "a multicast address"),
        ] {
            assert_eq!(what(address, &[]), Err(kind), "{address}");
        }
    }

    #[test]
    fn the_settings_can_allow_more() {
        let allowed = ["127.0.0.0/8", "fd00::/16"];
        for good in ["127.0.0.1", "::ffff:127.0.0.1", "fd00::7", "1.1.1.1"] {
            assert_eq!(what(good, &allowed), Ok(()), "{good}");
        }
        for bad in ["::1", "10.0.0.1", "64:ff9b::127.0.0.1", "fd01::1"] {
            assert!(what(bad, &allowed).is_err(), "{bad}");
        }
    }
}
