//! Tests SeaORM's migrator, schema builder and entities. Usage: `sea_orm URL`, where the URL names
//! an empty database.

use sea_orm::entity::prelude::*;
use sea_orm::sea_query::{self, OnConflict};
use sea_orm::{Database, QueryOrder, QuerySelect, Set, SqlErr, TransactionTrait};
use sea_orm_migration::prelude::*;
use sea_orm_migration::schema::{decimal_len, integer, json_binary_null, pk_auto, string_uniq};

mod maker {
    use sea_orm::entity::prelude::*;

    #[derive(Clone, Debug, PartialEq, DeriveEntityModel)]
    #[sea_orm(table_name = "maker")]
    pub struct Model {
        #[sea_orm(primary_key)]
        pub id: i32,
        #[sea_orm(unique)]
        pub name: String,
    }

    #[derive(Copy, Clone, Debug, EnumIter, DeriveRelation)]
    pub enum Relation {
        #[sea_orm(has_many = "super::item::Entity")]
        Item,
    }

    impl Related<super::item::Entity> for Entity {
        fn to() -> RelationDef {
            Relation::Item.def()
        }
    }

    impl ActiveModelBehavior for ActiveModel {}
}

mod item {
    use sea_orm::entity::prelude::*;

    #[derive(Clone, Debug, PartialEq, DeriveEntityModel)]
    #[sea_orm(table_name = "item")]
    pub struct Model {
        #[sea_orm(primary_key)]
        pub id: i32,
        pub maker_id: i32,
        pub price: i64,
        pub details: Option<Json>,
    }

    #[derive(Copy, Clone, Debug, EnumIter, DeriveRelation)]
    pub enum Relation {
        #[sea_orm(
            belongs_to = "super::maker::Entity",
            from = "Column::MakerId",
            to = "super::maker::Column::Id"
        )]
        Maker,
    }

    impl Related<super::maker::Entity> for Entity {
        fn to() -> RelationDef {
            Relation::Maker.def()
        }
    }

    impl ActiveModelBehavior for ActiveModel {}
}

#[derive(DeriveMigrationName)]
struct First;

#[async_trait::async_trait]
impl MigrationTrait for First {
    async fn up(&self, manager: &SchemaManager) -> Result<(), DbErr> {
        let maker = Table::create()
            .table(maker::Entity)
            .col(pk_auto(maker::Column::Id))
            .col(string_uniq(maker::Column::Name))
            .take();
        manager.create_table(maker).await?;
        let key = ForeignKey::create()
            .from(item::Entity, item::Column::MakerId)
            .to(maker::Entity, maker::Column::Id)
            .on_delete(sea_query::ForeignKeyAction::Cascade)
            .take();
        let item = Table::create()
            .table(item::Entity)
            .col(pk_auto(item::Column::Id))
            .col(integer(item::Column::MakerId))
            .col(decimal_len(item::Column::Price, 10, 0))
            .col(json_binary_null(item::Column::Details))
            .foreign_key(&mut key.clone())
            .take();
        manager.create_table(item).await?;
        let price = Table::alter()
            .table(item::Entity)
            .modify_column(sea_query::ColumnDef::new(item::Column::Price).big_integer())
            .take();
        manager.alter_table(price).await?;
        let index = Index::create()
            .name("item_by_price")
            .table(item::Entity)
            .col(item::Column::Price)
            .take();
        manager.create_index(index).await
    }

    async fn down(&self, manager: &SchemaManager) -> Result<(), DbErr> {
        manager.drop_table(Table::drop().table(item::Entity).take()).await?;
        manager.drop_table(Table::drop().table(maker::Entity).take()).await
    }
}

struct Migrator;

impl MigratorTrait for Migrator {
    fn migrations() -> Vec<Box<dyn MigrationTrait>> {
        vec![Box::new(First)]
    }
}

fn did(what: &str) {
    println!("did\t{what}");
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = std::env::args().nth(1).ok_or("a URL is wanted")?;
    println!("tool\tSeaORM\t{}", env!("SEA_ORM_VERSION"));
    let db = Database::connect(url).await?;
    Migrator::up(&db, None).await?;
    Migrator::refresh(&db).await?;
    Migrator::fresh(&db).await?;
    let manager = SchemaManager::new(&db);
    assert!(manager.has_table("item").await? && manager.has_column("item", "price").await?);
    assert!(manager.has_index("item", "item_by_price").await?);
    did("migrations: up, refresh, fresh; tables, columns, indexes are found");

    let maker =
        maker::ActiveModel { name: Set("m".to_owned()), ..Default::default() }.insert(&db).await?;
    let new = |n: i64| item::ActiveModel {
        maker_id: Set(maker.id),
        price: Set(n),
        details: Set(Some(serde_json::json!({ "n": n }))),
        ..Default::default()
    };
    item::Entity::insert_many((0..300).map(new)).exec(&db).await?;
    let upsert =
        OnConflict::column(maker::Column::Name).update_column(maker::Column::Name).to_owned();
    let again = maker::ActiveModel { name: Set("m".to_owned()), ..Default::default() };
    maker::Entity::insert(again).on_conflict(upsert).exec(&db).await?;
    let found = item::Entity::find()
        .find_also_related(maker::Entity)
        .filter(item::Column::Price.gte(298))
        .order_by_desc(item::Column::Price)
        .all(&db)
        .await?;
    assert_eq!(found.iter().map(|(item, _)| item.price).collect::<Vec<_>>(), [299, 298]);
    let pages = item::Entity::find().order_by_asc(item::Column::Id).paginate(&db, 50);
    assert_eq!((pages.num_pages().await?, pages.fetch_page(1).await?.len()), (6, 50));
    let total: Option<i64> = item::Entity::find()
        .select_only()
        .column_as(item::Column::Price.sum().cast_as(Alias::new("bigint")), "total")
        .into_tuple()
        .one(&db)
        .await?;
    assert_eq!(total, Some(44_850));
    did("insert_many, upsert, relations, pages, sums");

    let outer = db.begin().await?;
    let inner = outer.begin().await?;
    let refused =
        maker::ActiveModel { name: Set("m".to_owned()), ..Default::default() }.insert(&inner).await;
    assert!(matches!(refused.unwrap_err().sql_err(), Some(SqlErr::UniqueConstraintViolation(_))));
    inner.rollback().await?;
    item::Entity::find().lock_exclusive().one(&outer).await?;
    maker::Entity::delete_by_id(maker.id).exec(&outer).await?;
    outer.commit().await?;
    assert_eq!(item::Entity::find().count(&db).await?, 0);
    did("nested transactions, locks, errors, cascades");
    Ok(())
}
