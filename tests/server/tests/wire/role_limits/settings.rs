//! The settings that limit a role.

use tests::connect::{config, connect_as, failure, rows, sqlstate};
use tests::{Options, Server};

use super::{log_in, servers, set_up};

#[tokio::test]
async fn role_cannot_raise_or_reset_its_limits() {
    let server = Server::start(Options::default());
    let setup = "create role root superuser; grant root to app; grant all on schema public to app;
                 alter database postgres owner to app";
    let admin = set_up(&server, setup).await;
    for (name, value) in [
        ("quorate.max_active_statements", "2"),
        ("quorate.max_role_memory", "64MB"),
        ("quorate.max_advisory_locks", "5"),
        ("quorate.max_statement_timeout", "1h"),
        ("quorate.max_transaction_timeout", "2h"),
    ] {
        rows(&admin, &format!("alter role app set {name} = '{value}'")).await;
        rows(&admin, &format!("alter database postgres set {name} = '{value}'")).await;
        let app = log_in(&server, "app").await;
        for attempt in [
            "set # = 0",
            "reset #",
            "select set_config('#', '0', false)",
            "alter role app set # = 0",
            "alter role app reset #",
            "alter role app in database postgres set # = 0",
            "alter database postgres reset #",
            "create function f() returns int language sql set # = 0 as 'select 1'",
        ] {
            assert_eq!(failure(&app, &attempt.replace('#', name)).await, "42501", "{attempt}");
        }
        let mut with_option = config(&server);
        with_option.user("app").options(format!("-c {name}=0"));
        let refused = connect_as(&server, &with_option).await.expect_err("refused");
        assert_eq!(sqlstate(&refused), "42501");

        rows(&app, "alter role app reset all; alter database postgres reset all").await;
        let app = log_in(&server, "app").await;
        let escape = format!("reset all; set role root; set {name} = 0; show {name}");
        assert_eq!(rows(&app, &escape).await, [value]);
    }
    let visible = "select role_name, max_active_statements, max_memory_bytes from sys.role_usage";
    assert_eq!(rows(&log_in(&server, "other").await, visible).await, ["other|2|67108864"]);
}

#[tokio::test]
async fn ceilings_apply_whatever_timeouts_the_role_sets() {
    for server in servers(&[]) {
        let setup = "alter role app set quorate.max_statement_timeout = '500ms';
                     alter role other set quorate.max_transaction_timeout = '500ms'";
        set_up(&server, setup).await;
        let app = log_in(&server, "app").await;
        rows(&app, "set statement_timeout = 0").await;
        assert_eq!(failure(&app, "select pg_sleep(600)").await, "57014");
        let other = log_in(&server, "other").await;
        let sql = "begin; set transaction_timeout = '1h'; select pg_sleep(600)";
        assert_eq!(failure(&other, sql).await, "25P04");
    }
}
