//! Tests diesel's migrations and queries. Usage: `diesel URL`, where the URL names an empty
//! database.

use std::assert_matches;

use bigdecimal::BigDecimal;
use diesel::dsl::{count_star, sum};
use diesel::prelude::*;
use diesel::result::{DatabaseErrorKind, Error};
use diesel_migrations::{EmbeddedMigrations, MigrationHarness, embed_migrations};
use uuid::Uuid;

diesel::table! {
    makers (id) { id -> Int4, name -> Varchar, }
}
diesel::table! {
    items (id) {
        id -> Uuid,
        maker_id -> Int4,
        price -> Numeric,
        details -> Nullable<Jsonb>,
        tags -> Array<Text>,
        made -> Timestamp,
        note -> Nullable<Text>,
    }
}
diesel::joinable!(items -> makers (maker_id));
diesel::allow_tables_to_appear_in_same_query!(makers, items);

#[derive(Identifiable, Queryable, Selectable, Debug)]
struct Maker {
    id: i32,
    name: String,
}

#[derive(
    Insertable, Identifiable, Queryable, Selectable, Associations, AsChangeset, Debug, Clone,
)]
#[diesel(belongs_to(Maker))]
struct Item {
    id: Uuid,
    maker_id: i32,
    price: BigDecimal,
    details: Option<serde_json::Value>,
    tags: Vec<String>,
}

const MIGRATIONS: EmbeddedMigrations = embed_migrations!("diesel");

fn did(what: &str) {
    println!("did\t{what}");
}

fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let url = std::env::args().nth(1).ok_or("a URL is wanted")?;
    println!("tool\tDiesel\t{}", env!("DIESEL_VERSION"));
    let db = &mut PgConnection::establish(&url)?;
    assert_eq!(db.run_pending_migrations(MIGRATIONS)?.len(), 2);
    assert!(!db.has_pending_migration(MIGRATIONS)?);
    db.revert_all_migrations(MIGRATIONS)?;
    db.run_pending_migrations(MIGRATIONS)?;
    did("migrations up, down, up");

    let maker: Maker = diesel::insert_into(makers::table)
        .values(makers::name.eq("m"))
        .returning(Maker::as_returning())
        .get_result(db)?;
    let new = |n: i32| Item {
        id: Uuid::new_v4(),
        maker_id: maker.id,
        price: BigDecimal::from(n),
        details: Some(serde_json::json!({ "n": n })),
        tags: vec!["a".to_owned(), n.to_string()],
    };
    let all: Vec<Item> = (0..300).map(new).collect();
    assert_eq!(diesel::insert_into(items::table).values(&all).execute(db)?, 300);
    let dearer = Item { price: BigDecimal::from(1_000), ..all[0].clone() };
    diesel::insert_into(items::table)
        .values(&dearer)
        .on_conflict(items::id)
        .do_update()
        .set(&dearer)
        .execute(db)?;
    let found: Vec<(Item, String)> = items::table
        .inner_join(makers::table)
        .filter(items::tags.contains(vec!["7"]).or(items::price.gt(BigDecimal::from(998))))
        .order(items::price.desc())
        .select((Item::as_select(), makers::name))
        .load(db)?;
    assert_eq!(
        found.iter().map(|(item, _)| item.price.to_string()).collect::<Vec<_>>(),
        ["1000", "7"]
    );
    let (number, total): (i64, Option<BigDecimal>) =
        items::table.select((count_star(), sum(items::price))).first(db)?;
    assert_eq!((number, total), (300, Some(BigDecimal::from(45_850))));
    assert_eq!(Item::belonging_to(&maker).count().get_result::<i64>(db)?, 300);
    did("insertion with RETURNING, upsert, joins, arrays, JSON, decimals, aggregates");

    let undone: Result<(), Error> = db.transaction(|db| {
        diesel::insert_into(makers::table).values(makers::name.eq("outer")).execute(db)?;
        let again = db.transaction(|db| {
            diesel::insert_into(makers::table).values(makers::name.eq("outer")).execute(db)
        });
        assert_matches!(again, Err(Error::DatabaseError(DatabaseErrorKind::UniqueViolation, _)));
        makers::table.select(makers::id).for_update().skip_locked().load::<i32>(db)?;
        Err(Error::RollbackTransaction)
    });
    assert!(undone.is_err());
    assert_eq!(makers::table.select(makers::name).load::<String>(db)?, [maker.name]);
    let mut serial = db.build_transaction().serializable().read_only().deferrable();
    serial.run(|db| makers::table.count().get_result::<i64>(db))?;
    did("nested transactions, locks, error classes");
    Ok(())
}
