//! Loops in one transaction, which read their own writes lazily and change arrays in place.

use tests::connect::{connect, rows};
use tests::{Options, Server};

#[tokio::test]
async fn an_array_variable_changes_alone_and_not_at_all_on_an_error() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let definitions = "
        create type pair as (x int, y int);
        create domain short as int[] check (cardinality(value) < 3);
        create function arrays(given int[]) returns text language plpgsql as $$
        declare
            a int[] not null := given; kept int[]; v varchar(2)[]; p pair[]; d short; square int[];
        begin
            for i in 1..5 loop
                begin a := a || 12 / (i - 4); exception when division_by_zero then kept := a; end;
                begin a[1 + 0 / (i - 5)] := a[1] + 1; exception when division_by_zero then null; end;
                begin v[i] := repeat('x', i); exception when string_data_right_truncation then null; end;
                begin d[i] := i; exception when check_violation then null; end;
                p[1].y := i;
                if i = 4 then square := '{{1}}'; end if;
                begin square := array_append(square, cardinality(square));
                exception when data_exception then null; end;
            end loop;
            return concat_ws(' ', given, a, kept, v, p, d, square);
        end $$";
    client.batch_execute(definitions).await.expect("created");
    assert_eq!(
        rows(&client, "select arrays('{0}')").await,
        [r#"{0} {4,-4,-6,-12,12} {3,-4,-6,-12} {x,xx} {"(,5)"} {1,2} {{1}}"#]
    );
}
