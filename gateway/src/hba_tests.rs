//! Tests of `pg_hba.conf` parsing and matching. Expected results are those of `pg_hba_file_rules`
//! in PostgreSQL 16, except for unsupported features.

use super::*;

fn shown(line: &str) -> String {
    let [Line { number: 1, rule }] = &parse(line)[..] else { panic!("one line: {line}") };
    let rule = match rule {
        Ok(rule) => rule,
        Err(error) => return error.clone(),
    };
    let names = |names: &[Name]| {
        let texts: Vec<&str> = names.iter().map(|name| name.text.as_str()).collect();
        format!("{{{}}}", texts.join(","))
    };
    let addresses = match rule.addresses {
        Addresses::All => "all".to_owned(),
        Addresses::Network { address, mask } => format!("{address} {mask}"),
    };
    let option = rule.client_certificate.option().unwrap_or_default();
    let (databases, users) = (names(&rule.databases), names(&rule.users));
    format!("{} {databases} {users} {addresses} {} {option}", rule.connection, rule.method)
}

#[test]
fn hba_lines_parse_as_in_postgresql() {
    for (line, expected) in [
        ("local all all peer", "local {all} {all} all peer "),
        (
            "host all admin 127.0.0.1/32 trust",
            "host {all} {admin} 127.0.0.1 255.255.255.255 trust ",
        ),
        (
            "host \"all\",shop, sameuser +staff,\"ann b\" 10.0.0.0 255.0.0.0 scram-sha-256 # all",
            "host {all,shop,sameuser} {+staff,ann b} 10.0.0.0 255.0.0.0 scram-sha-256 ",
        ),
        ("hostssl all all ::/0 cert", "hostssl {all} {all} :: :: cert clientcert=verify-full"),
        (
            "hostssl all all fe80::/10 scram-sha-256 clientcert=verify-ca",
            "hostssl {all} {all} fe80:: ffc0:: scram-sha-256 clientcert=verify-ca",
        ),
        ("host all all \\\nall trust", "host {all} {all} all trust "),
        ("host \"a\"\"b\", c all all trust", "host {a\"b,c} {all} all trust "),
        ("host all all 10.0.0.1 trust", "invalid IP mask \"trust\""),
        ("host all all 10.0.0.1/33 trust", "invalid CIDR mask in address \"10.0.0.1/33\""),
        ("host all all 10.0.0.0/8/9 trust", "invalid CIDR mask in address \"10.0.0.0/8/9\""),
        ("host all all 10.0.0.0 ::1 trust", "IP address and mask do not match"),
        ("host all all all foo", "invalid authentication method \"foo\""),
        ("host all all all", "end-of-line before authentication method"),
        ("host all all", "end-of-line before IP address specification"),
        ("host all", "end-of-line before role specification"),
        ("host", "end-of-line before database specification"),
        ("hosty all all all trust", "invalid connection type \"hosty\""),
        ("host all all all trust x", "authentication option not in name=value format: x"),
        ("host all all all trust foo=1", "unrecognized authentication option name: \"foo\""),
        ("host all all all cert", "cert authentication is only supported on hostssl connections"),
        (
            "host all all all trust clientcert=verify-ca",
            "clientcert can only be configured for \"hostssl\" rows",
        ),
        (
            "hostssl all all all cert clientcert=verify-ca",
            "clientcert can only be set to \"verify-full\" when using \"cert\" authentication",
        ),
        ("host all all all,all trust", "multiple values specified for host address"),
        ("host all all all trust,reject", "multiple values specified for authentication type"),
        ("host all /a( all trust", "invalid regular expression \"a(\""),
        // The following lines are valid in PostgreSQL, but use features that Quorate does not
        // support.
        ("host all all all ldap", "authentication method \"ldap\" is not supported"),
        (
            "host all all samehost trust",
            "\"samehost\" is not an IP address; host and network names are not supported",
        ),
        ("host @names all all trust", "@names is not supported: list the names in the rule"),
        ("include more.conf", "include is not supported: write all rules into one file"),
    ] {
        assert_eq!(shown(line), expected, "{line}");
    }
}

#[test]
fn hba_line_numbers_count_blank_lines_and_comments() {
    let lines = parse("# first\n\n  \nhost all all all trust\nhost\n");
    let numbers: Vec<usize> = lines.iter().map(|line| line.number).collect();
    assert_eq!(numbers, [4, 5]);
    let (line, error) = HbaRules::new(lines).expect_err("line 5 is wrong");
    assert_eq!((line, error.as_str()), (5, "end-of-line before database specification"));
}

fn decide(rules: &str, database: &str, user: &str, address: &str) -> Option<AuthMethod> {
    let member_of = match user {
        "ann" => vec!["ann".to_owned(), "staff".to_owned()],
        _ => vec![user.to_owned()],
    };
    let address = address.parse().expect("an address");
    let attempt = LoginAttempt { address, database, user, member_of: &member_of };
    HbaRules::new(parse(rules))
        .expect("correct rules")
        .find_match(attempt)
        .map(|(auth_method, _)| auth_method)
}

#[test]
fn first_matching_hba_rule_wins() {
    let rules = "
        local     all          all      trust
        hostnossl all          all      all             trust
        host      replication  all      all             trust
        host      all          mallory  all             reject
        host      sameuser     all      all             md5
        host      /^test\\d+$  +staff   10.0.0.0/8      trust
        hostssl   samerole     all      fd00::/8        cert
        host      \"all\"      all      192.168.1.77 255.255.255.0 scram-sha-256
    ";
    for (database, user, address, expected) in [
        ("shop", "mallory", "10.1.2.3", Some(AuthMethod::Reject)),
        ("mallory", "mallory", "10.1.2.3", Some(AuthMethod::Reject)),
        ("bob", "bob", "8.8.8.8", Some(AuthMethod::Scram)),
        ("test12", "ann", "10.1.2.3", Some(AuthMethod::Trust)),
        ("test12", "ann", "::ffff:10.1.2.3", Some(AuthMethod::Trust)),
        ("test12", "ann", "11.1.2.3", None),
        ("test12", "bob", "10.1.2.3", None),
        ("my_test12", "ann", "10.1.2.3", None),
        ("staff", "ann", "fd00::1", Some(AuthMethod::Cert)),
        ("staff", "bob", "fd00::1", None),
        ("staff", "ann", "fe00::1", None),
        ("all", "bob", "192.168.1.2", Some(AuthMethod::Scram)),
        ("all", "bob", "192.168.2.2", None),
        ("shop", "bob", "192.168.1.2", None),
        ("replication", "bob", "10.1.2.3", None),
    ] {
        let decided = decide(rules, database, user, address);
        assert_eq!(decided, expected, "{user} to {database} from {address}");
    }
}

#[test]
fn default_hba_rule_requires_password() {
    let attempt = LoginAttempt {
        address: Ipv4Addr::LOCALHOST.into(),
        database: "postgres",
        user: "admin",
        member_of: &[],
    };
    let rules = HbaRules::default();
    assert_eq!(
        rules.find_match(attempt).map(|(method, rule)| (method, rule.client_certificate)),
        Some((AuthMethod::Scram, ClientCertificate::NotRequired))
    );
    assert!(!rules.use_client_certificates());
}

#[test]
fn token_rules_need_keys_from_a_safe_place() {
    let jwt = |options: &str| shown(&format!("hostssl all all all jwt {options}"));
    assert_eq!(jwt("jwks=keys.json max_session_age=1h"), "hostssl {all} {all} all jwt ");
    for (options, expected) in [
        ("audience=a", "requires argument \"issuer\" or \"jwks\" to be set"),
        ("issuer=http://id.example", "must use https, unless it is a loopback address"),
        ("issuer=https://id.example audience=", "\"audience\" must not be empty"),
        ("jwks=k max_session_age=0", "invalid max_session_age: expected 1s to 365d"),
        ("jwks=k url_scopes=yes", "invalid url_scopes: expected require or ignore"),
        ("jwks=k validator=v", "unrecognized authentication option name: \"validator\""),
    ] {
        assert!(jwt(options).ends_with(expected), "{options}: {}", jwt(options));
    }
    assert!(shown("host all all all oauth issuer=https://a").ends_with("\"scope\" to be set"));
    assert!(shown("host all all all trust issuer=a").starts_with("unrecognized"));
}

#[test]
fn identity_maps_match_as_in_postgresql() {
    let maps = r"
        m  ann@a.example        admin
        m  /^(.*)@b\.example$   \1
        m  /@c\.example$        +staff
        m  root                 all
        m  ci                   /^test_
        n  eve                  admin";
    let mut rules = HbaRules::default();
    rules.set_maps(parse_maps(maps)).expect("correct maps");
    let member_of = ["bob".to_owned(), "staff".to_owned()];
    for (name, user, expected) in [
        ("ann@a.example", "admin", true),
        ("ann@a.example", "ann", false),
        ("carl@b.example", "carl", true),
        ("carl@b.example.org", "carl", false),
        ("all@b.example", "admin", false),
        ("+staff@b.example", "bob", false),
        ("anyone@c.example", "bob", true),
        ("anyone@c.example", "admin", false),
        ("root", "admin", true),
        ("ci", "test_1", true),
        ("eve", "admin", false),
        ("admin", "admin", false),
    ] {
        let member_of = if user == "bob" { &member_of[..] } else { &[] };
        let attempt =
            LoginAttempt { address: Ipv4Addr::LOCALHOST.into(), database: "d", user, member_of };
        assert_eq!(rules.may_log_in(Some("m"), name, attempt), expected, "{name} as {user}");
        assert_eq!(rules.may_log_in(None, name, attempt), name == user);
    }
    for bad in ["m a", "m a b c", "m /( b", r"m /a \1", "m a,b c"] {
        assert!(rules.set_maps(parse_maps(bad)).is_err(), "{bad}");
    }
}

#[test]
fn hba_accepts_the_options_and_line_ends_that_postgresql_does() {
    let text = "# caf\u{fffd}\rhostssl all a all cert map=m\r\n\
                host all all all oauth issuer=https://a.example scope=\"\" validator=v\r";
    assert_eq!(Vec::from_iter(parse(text).iter().map(|line| line.number)), [2, 3]);
    assert_eq!(HbaRules::new(parse(text)).expect("valid").maps(), ["m"].into());
    for bad in ["host all caf\u{fffd} all reject", "host all all all trust map=m"] {
        assert!(HbaRules::new(parse(bad)).is_err(), "{bad}");
    }
}

#[test]
fn hba_warns_of_unanchored_patterns_in_the_maps_that_it_uses() {
    let mut rules = HbaRules::new(parse("hostssl all all all cert map=m")).expect("valid");
    assert!(rules.warnings()[0].contains("no line for the map"));
    let anchored =
        ["dba", "/^/dba$", "/^(a|b)$", "/^a$|^b$", "/(?i)^[|(]$", r"/(.*)@a\.b$", "/^a.*"];
    let unanchored = ["/dba", "/^dba", "/dba$", "/^a|b$", r"/^a\$", r"/^\(|b$", r"/^a\.*"];
    for identity in anchored.into_iter().chain(unanchored) {
        rules.set_maps(parse_maps(&format!("m {identity} r\nunused /x r"))).expect("valid");
        assert_eq!(
            rules.warnings().len(),
            usize::from(unanchored.contains(&identity)),
            "{identity}"
        );
    }
}
