//! Tests sqlx's migrations, and queries whose types are checked at run time. Usage: `sqlx URL`,
//! where the URL names an empty database.

use std::error::Error;

use sqlx::postgres::{PgListener, PgPoolOptions};
use sqlx::types::{BigDecimal, Json, Uuid};
use sqlx::{Connection, Executor, FromRow, Row};

type Outcome = Result<(), Box<dyn Error>>;

#[derive(sqlx::Type, Debug, PartialEq, Clone, Copy)]
#[sqlx(type_name = "mood", rename_all = "lowercase")]
enum Mood {
    Sad,
    Happy,
}

#[derive(FromRow)]
struct Item {
    price: BigDecimal,
    details: Option<Json<Vec<i32>>>,
    tags: Vec<String>,
}

fn did(what: &str) {
    println!("did\t{what}");
}

fn code(error: sqlx::Error) -> String {
    error.as_database_error().and_then(|error| error.code()).unwrap_or_default().into_owned()
}

#[tokio::main]
async fn main() -> Outcome {
    let url = std::env::args().nth(1).ok_or("a URL is wanted")?;
    println!("tool\tsqlx\t{}", env!("SQLX_VERSION"));
    let pool = PgPoolOptions::new().max_connections(4).connect(&url).await?;
    let migrations = sqlx::migrate!("./sqlx");
    migrations.run(&pool).await?;
    migrations.run(&pool).await?;
    migrations.undo(&pool, 0).await?;
    let left: i64 =
        sqlx::query_scalar("select count(*) from pg_tables where schemaname = 'public'")
            .fetch_one(&pool)
            .await?;
    assert_eq!(left, 1, "the list of migrations alone");
    migrations.run(&pool).await?;
    did("migrations under their advisory lock: up, down, up");

    let maker: i32 =
        sqlx::query_scalar("insert into maker (name, feels) values ($1, $2) returning id")
            .bind("m")
            .bind(Mood::Sad)
            .fetch_one(&pool)
            .await?;
    let prices: Vec<BigDecimal> = (0..500).map(BigDecimal::from).collect();
    let added = sqlx::query("insert into item (maker_id, price, details, tags) select $1, p, $2, $3 from unnest($4::numeric[]) p")
        .bind(maker)
        .bind(Json(vec![1, 2]))
        .bind(vec!["a".to_owned(), "b".to_owned()])
        .bind(prices)
        .execute(&pool)
        .await?;
    assert_eq!(added.rows_affected(), 500);
    let dear: Vec<Item> = sqlx::query_as(
        "select price, details, tags from item where price > $1 order by price desc",
    )
    .bind(BigDecimal::from(497))
    .fetch_all(&pool)
    .await?;
    assert_eq!(dear.iter().map(|item| item.price.to_string()).collect::<Vec<_>>(), ["499", "498"]);
    assert_eq!(
        (dear[0].tags.len(), dear[0].details.as_ref().map(|list| list.0.len())),
        (2, Some(2))
    );
    let feels: Mood = sqlx::query_scalar("select feels from maker").fetch_one(&pool).await?;
    assert_eq!(feels, Mood::Sad);
    did("enums, decimals, JSON, arrays round-trip in binary form; unnest of parameters");

    let mut connection = pool.acquire().await?;
    let mut outer = connection.begin().await?;
    let mut inner = outer.begin().await?;
    let again = sqlx::query("insert into maker (name) values ('m')").execute(&mut *inner).await;
    assert_eq!(again.map_err(code).unwrap_err(), "23505");
    inner.rollback().await?;
    outer.execute("insert into maker (name) values ('outer')").await?;
    outer.commit().await?;
    let mut copy = connection.copy_in_raw("copy maker (name) from stdin").await?;
    copy.send(&b"copied\n"[..]).await?;
    assert_eq!(copy.finish().await?, 1);
    let mut listener = PgListener::connect_with(&pool).await?;
    listener.listen("news").await?;
    sqlx::query("select pg_notify('news', 'hello')").execute(&pool).await?;
    assert_eq!(listener.recv().await?.payload(), "hello");
    let row = connection.fetch_one("select count(*), gen_random_uuid() from maker").await?;
    assert_eq!(row.get::<i64, _>(0), 3);
    assert_ne!(row.get::<Uuid, _>(1), Uuid::nil());
    did("nested transactions, COPY, notifications, error codes");
    Ok(())
}
