//! Replication to a standby: seeding, streaming, read-only checks, lag and trust between clusters.

use rustix::process::Signal;
use tests::connect::{connect, failure, rows};
use tests::global::{self, converge};
use tests::{Options, Server, command, forming};
use tokio_postgres::NoTls;

use super::{catch_up, run, seeded_bytes, small};

#[tokio::test(flavor = "multi_thread")]
async fn standby_replicates_rows_ddl_roles_and_deltas_and_rejects_writes() {
    let primary = Server::start(small().with(&["--home-regions", "eu,us"]));
    assert_eq!(
        rows(
            &connect(&primary).await,
            "select epoch, cluster_role, connected, node_id, ready, is_self from sys.topology"
        )
        .await,
        ["1|primary|t|1|t|t"]
    );
    run(&primary, "create table page (id serial primary key, hits bigint default 0 with (merge = delta), body text);
         insert into page (body) select repeat('x', 200) from generate_series(1, 3000)").await;
    let mut standby =
        global::standby(&primary, Options::adjudicators(1).with(&["--qp-isolation", "process"]));
    let holder = connect(&primary).await;
    holder.batch_execute("select pg_advisory_lock(7); create temp table mine (a int); insert into mine values (1)").await.expect("local state");
    for sql in [
        "create role reader login; grant select on page to reader",
        "create table homed (a int primary key) with (home_region = us); insert into homed values (1)",
        "create table placed (b int primary key) with (placement = every_node); insert into placed values (2)",
        "alter table placed set (placement = leading_column)",
        "create index on page (body)",
        "delete from page where id % 7 = 0",
    ] {
        run(&primary, sql).await;
    }
    // Kill the standby halfway through the updates. It must still apply each delta exactly once.
    for round in 0..60 {
        holder.batch_execute("update page set hits = hits + 1 where id < 5").await.expect("adds");
        if round == 30 {
            standby.kill();
            standby.spawn();
        }
    }
    assert_eq!(
        converge(&primary, &standby, "select count(*), sum(hits) from page").await,
        ["2572|240"]
    );
    converge(
        &primary,
        &standby,
        "select * from homed, placed, (select count(*) from pg_indexes where tablename = 'page') i",
    )
    .await;
    command::assert_intact(&standby);

    let mut config = tests::connect::config(&standby);
    let (reader, connection) =
        config.user("reader").connect(NoTls).await.expect("the role is replicated");
    tokio::spawn(connection);
    assert_eq!(rows(&reader, "select pg_is_in_recovery(), current_setting('transaction_read_only'), pg_try_advisory_lock(7)").await, ["t|on|t"]);
    assert_eq!(
        rows(&reader, "select cluster_role, lag_seconds is null, is_self from sys.topology").await,
        ["standby|f|t", "primary|t|f"]
    );
    let admin = connect(&standby).await;
    for sql in [
        "delete from page",
        "create table t (a int)",
        "select nextval('page_id_seq')",
        "select pg_current_xact_id()",
        "create role r",
    ] {
        let error = admin.batch_execute(sql).await.expect_err(sql);
        let error = error.as_db_error().expect("an error of the server");
        assert_eq!(error.code().code(), "25006", "{sql}");
        assert!(
            error.hint().is_some_and(|hint| hint.contains(&primary.sql_address().to_string())),
            "{error:?}"
        );
    }
    assert_eq!(failure(&admin, "begin read write").await, "0A000");
    assert!(tests::server::metric(&standby, "quorate_replication_lag_seconds").is_some());
    assert_eq!(tests::server::metric(&primary, "quorate_replication_standby_connected"), Some(1.0));
}

#[tokio::test(flavor = "multi_thread")]
async fn rpo_limit_pauses_commits_only_while_a_standby_lags() {
    let primary = Server::start(small());
    let standby = global::standby(&primary, small());
    catch_up(&primary, &standby).await;
    global::wait_status(&primary, |status| status["standbys"][0]["role"] == "standby");
    let set = |server: &Server, limit| {
        command::run(&server.data_directory(), &["cluster", "set", "--rpo-limit", limit]).code
    };
    assert_eq!(
        [set(&standby, "2s"), set(&primary, "1ms"), set(&primary, "soon")],
        [Some(1), Some(1), Some(2)]
    );
    standby.signal(Signal::STOP);
    let client = connect(&primary).await;
    let insert = "insert into ticks default values";
    global::wait_status(&primary, |status| {
        status["standbys"][0]["lag_seconds"].as_f64() > Some(2.0)
    });
    client.batch_execute(insert).await.expect("without a limit a dead standby does not matter");
    assert_eq!(set(&primary, "2s"), Some(0));
    global::wait_status(&primary, |status| status["commits_paused"] == true);
    assert_eq!(failure(&client, &format!("set statement_timeout = 300; {insert}")).await, "57014");
    assert_eq!(rows(&client, "select count(*) from ticks").await, ["2"]);
    let waiting = tokio::spawn(async move { client.batch_execute(insert).await });
    standby.signal(Signal::CONT);
    waiting.await.expect("no panic").expect("the commit resumes");

    let id = forming::status(&standby)["cluster_id"].as_str().expect("an id").to_owned();
    for outcome in ["done", "unchanged"] {
        assert_eq!(global::run(&primary, &["remove-standby", &id]).1["outcome"], outcome);
    }
    global::wait_status(&standby, |status| {
        status["error"].as_str().is_some_and(|error| error.contains("removed"))
    });
    assert_eq!(global::run(&standby, &["switchover"]).0, 1);
    global::failover(&standby);
    run(&standby, insert).await;
    run(&primary, insert).await;
    assert_ne!(global::status(&standby)["global_id"], global::status(&primary)["global_id"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_reseeds_if_the_entries_it_needs_were_trimmed() {
    let mut primary = Server::start(small().with(&["--max-journal-retention", "1MiB"]));
    run(
        &primary,
        "create table kept as select g, repeat('k', 1000) v from generate_series(1, 4000) g;
         create table churn (id int primary key, v text)",
    )
    .await;
    let mut standby = global::standby(&primary, small());
    standby.kill();
    let rewrite = "insert into churn values (1, repeat('c', 1000000) || random()) on conflict (id) do update set v = excluded.v";
    // Restart the primary halfway. Each start begins a new, small WAL segment, so the test can
    // exceed the retention limit without filling a large segment.
    for round in 0..20 {
        run(&primary, rewrite).await;
        if round == 10 {
            primary.stop();
            primary.restart();
        }
    }
    let first_segment = primary.data_directory().join("journal/0000000000000001.log");
    tests::wait::poll(global::LIMIT, || (!first_segment.exists()).then_some(()))
        .expect("the journal is trimmed");
    run(&primary, "update churn set v = 'last'; delete from kept where g = 2000").await;
    standby.spawn();
    converge(&primary, &standby, "select count(*), sum(g), (select v from churn) from kept").await;
    assert!(standby.log().contains("cannot continue from its checkpoint"), "{}", standby.log());
    catch_up(&primary, &standby).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_seeds_from_the_archive_and_backups_survive_a_switchover() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let archive = |name: &str| folder.path().join(name).display().to_string();
    let first = Server::start(small().with(&["--archive", &archive("first")]));
    run(
        &first,
        "create table t (id int primary key, n bigint default 0 with (merge = delta));
         insert into t select generate_series(1, 2000); update t set n = n + 1",
    )
    .await;
    let backup = |server: &Server, arguments: &[&str]| {
        let finished = command::run(&server.data_directory(), &[&["backup"], arguments].concat());
        assert_eq!(finished.code, Some(0), "{finished:?}");
    };
    backup(&first, &["create", "before"]);
    run(&first, "update t set n = n + 1").await;
    let second = global::standby(
        &first,
        small().with(&["--seed-from", &archive("first"), "--archive", &archive("second")]),
    );
    assert!(seeded_bytes(&second) > 0.0);
    assert_eq!(converge(&first, &second, "select sum(n) from t").await, ["4000"]);
    global::switchover(&second);
    run(&second, "update t set n = n + 1").await;
    assert_eq!(converge(&second, &first, "select sum(n) from t").await, ["6000"]);
    for server in [&first, &second] {
        backup(server, &["verify"]);
    }
    // Restoring a standby's archive creates an independent primary, which has no ties to the
    // original clusters and accepts writes.
    let mut restored = Server::prepare(small());
    let finished =
        command::run(&restored.data_directory(), &["restore", "--archive", &archive("first")]);
    assert_eq!(finished.code, Some(0), "{finished:?}");
    restored.restart();
    assert_eq!(
        rows(&connect(&restored).await, "update t set n = n + 1 where id = 1 returning n").await,
        ["4"]
    );
    assert_eq!(global::topology(&restored)["clusters"].as_array().map(Vec::len), Some(1));

    let refused = refusal(Server::prepare(global::standby_of(
        &restored,
        small().with(&["--seed-from", &archive("second")]),
    )));
    assert!(refused.contains("wrong cluster"), "{refused}");
}

/// Starts a node that must refuse to start, and returns its log.
fn refusal(mut server: Server) -> String {
    let had_identity = server.data_directory().join("quorate.json").exists();
    server.spawn();
    assert!(!server.wait_exit().success());
    assert_eq!(server.data_directory().join("quorate.json").exists(), had_identity);
    server.log()
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_rejects_a_wrong_cluster_and_a_diverged_primary() {
    let (mut primary, mut other) = (Server::start(small()), Server::start(small()));
    let mut standby = global::standby(&primary, small());
    let copy = |from: &std::path::Path, to: &std::path::Path| {
        assert!(
            std::process::Command::new("cp")
                .arg("-a")
                .args([from, to])
                .status()
                .expect("cp")
                .success()
        );
    };
    catch_up(&primary, &standby).await;
    primary.stop();
    let saved = primary.data_directory().with_file_name("saved");
    copy(&primary.data_directory(), &saved);
    primary.restart();
    catch_up(&primary, &standby).await;
    primary.stop();
    std::fs::remove_dir_all(primary.data_directory()).expect("removed");
    copy(&saved, &primary.data_directory());
    primary.restart();
    global::wait_status(&standby, |status| {
        status["error"].as_str().is_some_and(|error| error.contains("diverged"))
    });
    let (code, report) = global::run(&standby, &["switchover"]);
    assert!(code == 1 && report["message"].to_string().contains("diverged"), "{report}");
    assert_eq!(rows(&connect(&standby).await, "select count(*) from ticks").await, ["2"]);
    global::run(&standby, &["rejoin", "--allow-data-loss"]);
    assert_eq!(converge(&primary, &standby, "select count(*) from ticks").await, ["1"]);

    standby.kill();
    *standby.options_mut() = global::standby_of(&other, small());
    assert!(refusal(standby).contains("wrong cluster"));
    assert_eq!(global::status(&other)["standbys"].as_array().map(Vec::len), Some(0));
    other.kill();
    *other.options_mut() = global::standby_of(&primary, small());
    assert!(refusal(other).contains("wrong cluster"));
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_rejects_reads_as_of_a_time_when_it_was_seeding() {
    let primary = Server::start(small());
    run(&primary, "create table t as select 1 as n").await;
    let standby = global::standby(&primary, small().with(&["--qp-isolation", "process"]));
    let now = async || {
        let micros = "select (extract(epoch from clock_timestamp()) * 1000000)::bigint";
        rows(&connect(&standby).await, micros).await[0].parse::<i64>().expect("a number")
    };
    let begun = now().await;
    global::run(&standby, &["rejoin", "--allow-data-loss"]);
    let has_restarted = || standby.log().contains("rows again").then_some(());
    tests::wait::poll(global::LIMIT, has_restarted).expect("it seeds");
    catch_up(&primary, &standby).await;

    // Seeding (copying the primary's rows to the standby) takes two commits and a round trip, so it
    // lasts longer than 500 µs. The loop below reads at ever closer timestamps, down to that distance.
    // At least one of them falls within the seeding, and the read at that timestamp must fail.
    let (client, ended) = (connect(&standby).await, now().await);
    let read = async |micros| {
        client.batch_execute(&format!("select * from t as of system time {micros}000")).await
    };
    read(ended).await.expect("seeding is over");
    let steps = [128_000, 32_000, 8_000, 2_000, 500];
    for micros in steps.into_iter().flat_map(|step| (begun..ended).step_by(step)) {
        if let Err(error) = read(micros).await {
            return assert!(format!("{error:?}").contains("copying the primary's"), "{error:?}");
        }
    }
    panic!("every snapshot from {begun} to {ended} was served");
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_needs_a_certificate_from_the_primarys_ca() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let certified = |ca: &str, node: &str| {
        let certs = folder.path().join(ca);
        let cert = |arguments: &[&str]| {
            let mut command = std::process::Command::new(tests::server::program());
            assert!(
                command
                    .arg("cert")
                    .args(arguments)
                    .arg("--certs-dir")
                    .arg(&certs)
                    .output()
                    .expect("runs")
                    .status
                    .success()
            );
        };
        if !certs.exists() {
            cert(&["create-ca"]);
        }
        cert(&["create-node", "--node-id", node]);
        Options { secure: true, ..small() }
            .with(&["--certs-dir", &certs.join(format!("node-{node}")).display().to_string()])
    };
    let primary = Server::start(certified("ours", "1"));
    let refused = refusal(Server::prepare(global::standby_of(&primary, certified("theirs", "1"))));
    assert!(refused.contains("same CA"), "{refused}");
    let standby = global::standby(&primary, certified("ours", "4"));
    std::fs::write(standby.data_directory().join("admin-password"), primary.password())
        .expect("written");
    catch_up(&primary, &standby).await;
    global::switchover(&standby);
    catch_up(&standby, &primary).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_standbys_follow_a_switchover_and_an_eleventh_is_rejected() {
    let primary = Server::start(Options::adjudicators(1));
    let mut standbys = Vec::new();
    for _ in 0..10 {
        run(
            &primary,
            "create table if not exists ticks (n serial); insert into ticks default values",
        )
        .await;
        standbys.push(global::standby(&primary, Options::adjudicators(1)));
    }
    let refused = refusal(Server::prepare(global::standby_of(&primary, small())));
    assert!(refused.contains("already has 10 standbys"), "{refused}");
    let promoted = standbys.pop().expect("ten");
    global::switchover(&promoted);
    run(&promoted, "insert into ticks default values").await;
    for standby in standbys.iter().chain([&primary]) {
        assert_eq!(converge(&promoted, standby, "select count(*) from ticks").await, ["11"]);
    }
    global::wait_status(&promoted, |status| {
        status["standbys"]
            .as_array()
            .is_some_and(|all| all.len() == 10 && all.iter().all(|one| one["connected"] == true))
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_with_fifteen_reader_nodes_converges() {
    let primary = Server::start(Options::adjudicators(1));
    let standby = global::standby(&primary, Options::adjudicators(1));
    let readers = forming::join(&standby, vec![Options::default().with(&["--role", "reader"]); 15]);
    catch_up(&primary, &standby).await;
    for reader in &readers {
        converge(&primary, reader, "select count(*), max(n) from ticks").await;
        assert_eq!(failure(&connect(reader).await, "delete from ticks").await, "25006");
    }
}
