use super::*;

fn rules(texts: &[&str]) -> Vec<NetworkRule> {
    NetworkRule::parse_all(texts).unwrap()
}

/// Whether `rule` allows TCP to an address that `name` resolved to. An empty name means no lookup.
fn tcp(rule: &str, name: &str, address: &str, port: u16) -> bool {
    let names: &[&str] = if name.is_empty() { &[] } else { &[name] };
    let address = canonical_ip(address.parse().unwrap());
    let protocol = NetworkProtocol::Tcp;
    allows(
        &rules(&[rule]),
        &NetworkTarget { names, address, port, protocol, is_cluster_host: false },
    )
}

#[test]
fn without_a_rule_nothing_is_reachable() {
    let address = "192.0.2.1".parse().unwrap();
    for protocol in [NetworkProtocol::Tcp, NetworkProtocol::Udp] {
        let target = NetworkTarget {
            names: &["a.org"],
            address,
            port: 443,
            protocol,
            is_cluster_host: false,
        };
        assert!(!allows(&[], &target));
        assert!(allows(&rules(&["*:443"]), &target));
    }
    assert!(!allows_lookup(&[], "a.org"));
}

#[test]
fn a_name_matches_the_addresses_that_it_resolved_to() {
    let rule = "api.Example.org.:443";
    assert!(tcp(rule, "api.example.org", "192.0.2.1", 443));
    assert!(!tcp(rule, "", "192.0.2.1", 443), "the name was never resolved");
    assert!(!tcp(rule, "other.example.org", "192.0.2.1", 443));
    assert!(!tcp(rule, "api.example.org", "192.0.2.1", 80));
    let below = "*.example.org:*";
    assert!(tcp(below, "a.b.example.org", "2001:db8::1", 1));
    for other in ["example.org", "badexample.org", ".example.org", "example.org.evil.net"] {
        assert!(!tcp(below, other, "2001:db8::1", 1), "{other}");
    }
}

#[test]
fn ranges_match_by_prefix() {
    let cases = [
        ("10.1.0.0/16:5432", "10.1.255.255", true),
        ("10.1.0.0/16:5432", "10.2.0.0", false),
        ("10.1.2.3/16:5432", "10.1.0.1", true),
        ("10.1.2.3:5432", "10.1.2.3", true),
        ("10.1.2.3:5432", "10.1.2.4", false),
        ("10.1.2.3:5432", "::ffff:10.1.2.3", true),
        ("[::ffff:10.1.2.3]:5432", "10.1.2.3", true),
        ("[::ffff:10.1.0.0]/112:5432", "10.1.2.3", true),
        ("0.0.0.0/0:5432", "10.1.2.3", true),
        ("[::]/0:5432", "10.1.2.3", false),
        ("[2001:db8::]/32:*", "2001:db8:ffff::1", true),
        ("[2001:db8::]/32:*", "2001:db9::1", false),
    ];
    for (rule, address, expected) in cases {
        assert_eq!(tcp(rule, "", address, 5432), expected, "{rule} {address}");
    }
}

#[test]
fn a_protocol_suffix_restricts_the_rule() {
    let address = "10.1.2.3".parse().unwrap();
    let target = |protocol| NetworkTarget {
        names: &[],
        address,
        port: 53,
        protocol,
        is_cluster_host: false,
    };
    let (tcp, udp) = (target(NetworkProtocol::Tcp), target(NetworkProtocol::Udp));
    let both = |rule| (allows(&rules(&[rule]), &tcp), allows(&rules(&[rule]), &udp));
    assert_eq!(both("10.0.0.0/8:53"), (true, true));
    assert_eq!(both("10.0.0.0/8:53/udp"), (false, true));
    assert_eq!(both("*:53/tcp"), (true, false));
}

#[test]
fn special_addresses_require_an_explicit_rule() {
    let special = [
        ("127.0.0.1", "127.0.0.0/8"),
        ("127.8.9.10", "127.8.0.0/16"),
        ("0.0.0.0", "0.0.0.0"),
        ("169.254.169.254", "169.254.169.254"),
        ("169.254.1.1", "169.254.0.0/16"),
        ("100.100.100.200", "100.100.100.200"),
        ("168.63.129.16", "168.63.129.16"),
        ("224.0.0.1", "224.0.0.0/24"),
        ("255.255.255.255", "255.255.255.255"),
        ("::1", "[::1]"),
        ("::", "[::]"),
        ("fe80::1", "[fe80::]/64"),
        ("ff02::1", "[ff02::1]"),
        ("fd00:ec2::254", "[fd00:ec2::254]"),
        ("::ffff:127.0.0.1", "127.0.0.1"),
        ("::ffff:169.254.169.254", "[::ffff:169.254.169.254]"),
        ("::127.0.0.1", "127.0.0.1"),
        ("64:ff9b::127.0.0.1", "[64:ff9b::127.0.0.1]"),
        ("2002:7f00:1::", "[2002:7f00:1::]"),
    ];
    for (address, own) in special {
        for rule in
            ["*:80", "evil.org:80", "*.org:80", "0.0.0.0/0:80", "[::]/0:80", "128.0.0.0/1:80"]
        {
            assert!(!tcp(rule, "evil.org", address, 80), "{rule} reached {address}");
        }
        assert!(tcp(&format!("{own}:80"), "", address, 80), "{own} did not reach {address}");
    }
}

#[test]
fn no_wildcard_name_or_wide_range_allows_a_metadata_service() {
    let mut addresses = Vec::from(
        [
            "fd00:ec2::23",
            "fd00:ec2::254",
            "fd20:ce::254",
            "fd00:c1::a9fe:a9fe",
            "fd00:42::42",
            "fd00:a9fe:a9fe::1",
            "fd00:100::100:200",
            "fe80::a9fe:a9fe",
            // 169.254.169.254 under NAT64 prefixes of 32, 40, 48, 56 and 64 bits.
            "2001:db8:a9fe:a9fe::",
            "2001:db8:1a9:fea9:fe::",
            "64:ff9b:1:a9fe:a9:fe00::",
            "2001:db8:122:3a9:fe:a9fe::",
            "2001:db8:122:344:a9:fea9:fe00:0",
            // The same by 6to4 and Teredo.
            "2002:a9fe:a9fe::1",
            "2001:0:c000:201:0:ffff:5601:5601",
        ]
        .map(str::to_owned),
    );
    for v4 in
        ["169.254.169.254", "169.254.170.2", "100.100.100.200", "100.96.0.96", "168.63.129.16"]
    {
        let forms =
            ["", "::", "::ffff:", "::ffff:0:", "64:ff9b::", "64:ff9b:1::", "2001:db8::5efe:"];
        addresses.extend(forms.map(|prefix| format!("{prefix}{v4}")));
    }
    let wide = ["*", "a.org", "*.org", "0.0.0.0/0", "100.64.0.0/10", "[::]/0", "[fd00::]/8"];
    for address in &addresses {
        for host in wide {
            assert!(!tcp(&format!("{host}:*"), "a.org", address, 80), "{host} allows {address}");
        }
        let own =
            if address.contains(':') { format!("[{address}]:80") } else { format!("{address}:80") };
        assert!(tcp(&own, "", address, 80), "{own} should allow its own address");
        assert!(!NetworkRule::ANYWHERE.covers(&own.parse().unwrap()), "*:* covers {own}");
    }
}

#[test]
fn a_wildcard_allows_the_neighbours_of_metadata_services() {
    for address in [
        "fd00:42::43",
        "fd12:3456::1",
        "100.96.0.97",
        "64:ff9b::192.0.2.1",
        "64:ff9b:1::192.0.2.1",
        "64:ff9b:1:c000:2:100::",
        "2001:db8::a9fe:1",
        "2002:c000:201::1",
    ] {
        assert!(tcp("*:*", "", address, 80), "{address}");
    }
}

#[test]
fn nodes_of_the_cluster_must_be_named_one_by_one() {
    let address = "10.0.0.2".parse().unwrap();
    let protocol = NetworkProtocol::Tcp;
    let target =
        NetworkTarget { names: &["node"], address, port: 22, protocol, is_cluster_host: true };
    for rule in ["*:*", "node:22", "10.0.0.0/8:22"] {
        assert!(!allows(&rules(&[rule]), &target), "{rule}");
        assert!(
            allows(&rules(&[rule]), &NetworkTarget { is_cluster_host: false, ..target }),
            "{rule}"
        );
    }
    assert!(allows(&rules(&["10.0.0.2:22"]), &target));
}

#[test]
fn only_names_that_match_a_rule_may_be_resolved() {
    assert!(allows_lookup(&rules(&["10.0.0.1:1", "*.a.org:1"]), "x.a.org"));
    assert!(allows_lookup(&rules(&["*:443"]), "anything.net"));
    for other in ["a.org", "secret.evil.net"] {
        assert!(!allows_lookup(&rules(&["0.0.0.0/0:*", "*.a.org:1"]), other), "{other}");
    }
}

#[test]
fn a_rule_covers_narrower_rules() {
    let cases = [
        ("*:*", "api.example.org:443", true),
        ("*:*", "10.0.0.0/8:1/udp", true),
        ("*:*", "*:443", true),
        ("*:*", "127.0.0.1:80", false),
        ("*:*", "[::ffff:127.0.0.1]:80", false),
        ("*:*", "169.254.169.254:80", false),
        ("*:443", "*:*", false),
        ("*:443/tcp", "*:443", false),
        ("*.example.org:443", "a.example.org:443", true),
        ("*.example.org:443", "*.b.example.org:443", true),
        ("*.example.org:443", "*.example.org:443", true),
        ("*.example.org:443", "example.org:443", false),
        ("*.example.org:443", "*:443", false),
        ("a.org:443", "a.org:443/tcp", true),
        ("a.org:443", "b.org:443", false),
        ("127.0.0.0/8:*", "127.0.0.1:80", true),
        ("10.0.0.0/16:*", "10.0.0.0/8:80", false),
        ("10.0.0.0/16:*", "a.org:80", false),
    ];
    for (outer, inner, expected) in cases {
        let [outer_rule, inner_rule] =
            [outer, inner].map(|text| text.parse::<NetworkRule>().unwrap());
        assert_eq!(outer_rule.covers(&inner_rule), expected, "{outer} {inner}");
    }
}

#[test]
fn invalid_rules_are_rejected_with_the_expected_syntax() {
    let long = format!("{}:1", "a".repeat(64));
    let bad = [
        "",
        "*",
        "a.org",
        "a.org:",
        "a.org:0",
        "a.org:65536",
        "a.org:x",
        ":443",
        "a..org:1",
        "a b:1",
        "10.0.0.0/33:1",
        "10.0.0:1",
        "1.2.3.4.5:1",
        "0x7f.1:1",
        "2130706433:1",
        "::1:80",
        "[::1:80",
        "[a.org]:1",
        "a.org/8:1",
        "*.:1",
        "a.*.org:1",
        "a.org:1/sctp",
        "http://a.org:80",
        &long,
    ];
    for text in bad {
        let reason = text.parse::<NetworkRule>().expect_err(text).to_string();
        assert!(reason.contains("HOST:PORT"), "{reason}");
    }
}
