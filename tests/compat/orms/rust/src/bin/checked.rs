//! Tests sqlx's compile-time checked queries. The compiler asks the database at `DATABASE_URL` for
//! the types of each query, as `cargo sqlx prepare` does. The `sqlx` test program must have created
//! the tables first.

use sqlx::PgPool;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let pool = PgPool::connect(&std::env::args().nth(1).ok_or("a URL is wanted")?).await?;
    let found = sqlx::query!(
        "select i.note, i.price, m.name, o.name as \"other?\"
         from item i join maker m on m.id = i.maker_id left join maker o on o.id = i.maker_id + 1000
         where i.price > $1 and i.tags @> $2",
        bigdecimal::BigDecimal::from(10),
        &["a".to_owned()]
    )
    .fetch_all(&pool)
    .await?;
    assert_eq!(found.len(), 489);
    for row in found {
        // sqlx infers nullability from the column definitions. The nullable side of an outer join
        // has to be marked by hand, as in `"other?"`.
        let (note, name, other): (Option<String>, String, Option<String>) =
            (row.note, row.name, row.other);
        assert_eq!((note, name.as_str(), other), (None, "m", None));
    }
    println!("did\tqueries checked by the compiler against the database");
    Ok(())
}
