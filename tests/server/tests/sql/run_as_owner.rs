//! Under `quorate.run_as_owner`, no form of a statement runs another role's code as the superuser.

use tests::connect::connect;
use tests::{Options, Server};

use crate::cases::check_cases;

#[tokio::test]
async fn writes_in_with_and_explain_analyze_run_as_the_owner() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let definitions = "
        create role alice;
        create role bob;
        create table a (id int, who text default current_user);
        create table b (id int, who text default current_user);
        create function who() returns text language sql stable as 'select current_user::text';
        create function whos() returns setof text language sql stable as 'select current_user::text';
        alter table a owner to alice;
        alter table b owner to bob;
        alter function who owner to bob;
        alter function whos owner to bob;
        select who(), * from whos();
        set quorate.run_as_owner = on;
        explain analyze insert into a (id) values (1);
        do $$ declare n int; begin
            with w as (insert into a (id) values (2) returning id) select id into strict n from w;
        end $$";
    client.batch_execute(definitions).await.expect("created");
    let two_owners = "with w as (insert into a (id) values (9)) insert into b (id) values (9)";
    check_cases(
        &client,
        &[
            ("with w as (insert into a (id) values (3) returning who) select * from w", "alice"),
            (two_owners, "ERROR 0A000"),
            ("select * from a order by id", "1|alice ; 2|alice ; 3|alice"),
            ("select who(), * from whos()", "bob|bob"),
        ],
    )
    .await;
    let unread = "with w as (insert into b (id) values (1), (2)) select 1";
    assert_eq!(client.execute(unread, &[]).await.expect("written"), 1);
    check_cases(&client, &[("select * from b order by id", "1|bob ; 2|bob")]).await;
}
