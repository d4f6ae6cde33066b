# ActiveRecord of Rails: migrations up and down, the schema dumped and loaded, models: ruby program.rb URL, an empty database.
require 'active_record'
require 'tmpdir'
require 'logger'

ActiveSupport::Deprecation.silenced = true

def check(holds, what)
  raise "expected: #{what}" unless holds
end

def did(what)
  puts "did\t#{what}"
end

# The block has to fail with the error that Rails makes of the server's SQLSTATE.
def refused(kind)
  yield
rescue kind
  nil
else
  raise "#{kind} expected"
end

class First < ActiveRecord::Migration[6.1]
  def change
    enable_extension 'pgcrypto'
    enable_extension 'citext'
    create_table :makers, comment: 'who makes' do |t|
      t.citext :name, null: false, index: { unique: true }
      t.inet :address
      t.timestamps
    end
    create_table :items, id: :uuid do |t|
      t.references :maker, null: false, foreign_key: { on_delete: :cascade }
      t.string :title, limit: 80, default: 'none'
      t.decimal :price, precision: 10, scale: 2
      t.jsonb :details, default: {}, null: false
      t.string :tags, array: true, default: []
      t.integer :state, default: 0
      t.integer :lock_version, default: 0
      t.daterange :during
      t.interval :lasting
      t.binary :raw
      t.timestamps precision: 6
      t.index %i[maker_id title], unique: true
      t.index :details, using: :gin
      t.index 'lower(title)', name: 'items_by_title', where: 'price > 0'
      t.check_constraint 'price >= 0', name: 'price_check'
    end
  end
end

class Second < ActiveRecord::Migration[6.1]
  disable_ddl_transaction!

  def change
    add_column :items, :body, :text
    rename_column :items, :title, :name
    add_index :items, :price, algorithm: :concurrently
    reversible do |way|
      way.up { change_column :items, :price, :decimal, precision: 12, scale: 3 }
      way.down { change_column :items, :price, :decimal, precision: 10, scale: 2 }
    end
    change_column_null :items, :body, false, ''
    change_column_default :items, :body, from: nil, to: 'empty'
    create_join_table :makers, :items, column_options: { type: :uuid }
    rename_table :items_makers, :links
  end
end

class Maker < ActiveRecord::Base
  has_many :items, dependent: :delete_all
end

class Item < ActiveRecord::Base
  belongs_to :maker
  enum state: { draft: 0, sold: 1 }
  scope :dear, -> { where('price > ?', 50) }
end

def migrate(connection)
  ActiveRecord::Migration.verbose = false
  migrations = [First.new('First', 1), Second.new('Second', 2)]
  run = lambda do |way, version = nil|
    ActiveRecord::Migrator.new(way, migrations, connection.schema_migration, version).migrate
  end
  run.call(:up)
  check connection.table_exists?(:links), 'all tables'
  run.call(:down, 1)
  check connection.column_exists?(:items, :title) && !connection.column_exists?(:items, :body), 'the second undone'
  run.call(:down, 0)
  check (connection.tables - %w[schema_migrations ar_internal_metadata]).empty?, 'no table left'
  run.call(:up)
  did 'migrations under their advisory lock: up, down, up; extensions, indexes concurrently'
end

def dump_and_load(connection)
  dump = lambda do
    text = StringIO.new
    ActiveRecord::SchemaDumper.dump(connection, text)
    text.string
  end
  before = dump.call
  check before.include?('t.daterange "during"') && before.include?('where: "(price > (0)::numeric)"'), "the schema: #{before}"
  connection.drop_table :links
  connection.drop_table :items
  connection.drop_table :makers
  ActiveRecord::Schema.verbose = false
  eval(before)
  check dump.call == before, 'the same schema after it was loaded'
  did 'schema.rb dumped, loaded and dumped again is the same'
end

def use_models
  maker = Maker.create!(name: 'Mill', address: '10.0.0.1')
  check Maker.find_by(name: 'MILL') == maker, 'citext'
  rows = (0...200).map { |n| { maker_id: maker.id, name: "i#{n}", price: n, tags: ['a', n.to_s], details: { n: { list: [n] } }, created_at: Time.now, updated_at: Time.now } }
  check Item.insert_all!(rows, returning: :id).length == 200, 'insert_all'
  Item.upsert_all([rows[1].merge(price: 500)], unique_by: %i[maker_id name])
  check Item.find_by(name: 'i1').price == 500, 'upsert_all'
  item = Item.create!(maker: maker, name: 'one', price: 1.5, during: Date.new(2024, 1, 1)..Date.new(2024, 2, 1), lasting: 3.hours, raw: "\x00\xff".b)
  item.reload
  check item.during == (Date.new(2024, 1, 1)...Date.new(2024, 2, 2)) && item.lasting == 3.hours && item.raw == "\x00\xff".b, 'values round-trip'
  check Item.where("'77' = any(tags)").where("details -> 'n' -> 'list' ->> 0 = '77'").pluck(:name) == ['i77'], 'arrays and JSON'
  check Item.joins(:maker).group('makers.name').having('count(*) > 1').sum(:price).keys == ['Mill'], 'groups'
  check Item.includes(:maker).dear.order(price: :desc).limit(2).map(&:price) == [500, 199], 'scopes'
  seen = 0
  Item.find_each(batch_size: 50) { seen += 1 }
  check seen == 201, 'find_each'
  did 'values of many types, insert_all, upsert_all, enums, joins, groups, batches'
  item
end

def transact(item)
  Item.transaction do
    item.sold!
    Item.transaction(requires_new: true) do
      Maker.create!(name: 'inner')
      raise ActiveRecord::Rollback
    end
    refused(ActiveRecord::RecordNotUnique) { Item.transaction(requires_new: true) { Maker.create!(name: 'mill') } }
    item.lock!
  end
  check item.reload.sold? && Maker.count == 1, 'the inner transaction undone, the outer kept'
  stale = Item.find(item.id)
  item.update!(price: 2)
  refused(ActiveRecord::StaleObjectError) { stale.update!(price: 3) }
  refused(ActiveRecord::StatementInvalid) { item.update!(price: -1) }
  refused(ActiveRecord::InvalidForeignKey) { Item.insert!({ maker_id: 0, created_at: Time.now, updated_at: Time.now }) }
  refused(ActiveRecord::NotNullViolation) { Maker.insert!({ created_at: Time.now, updated_at: Time.now }) }
  refused(ActiveRecord::ValueTooLong) { Item.find(item.id).update!(name: 'x' * 81) }
  Item.transaction(isolation: :serializable) { Item.count }
  did 'nested transactions, locks, version columns, error classes'
end

ActiveRecord::Base.establish_connection(ARGV.fetch(0))
connection = ActiveRecord::Base.connection
puts "tool\tActiveRecord\t#{ActiveRecord::VERSION::STRING}"
migrate(connection)
dump_and_load(connection)
[Maker, Item].each(&:reset_column_information)
item = use_models
transact(item)
Maker.first.destroy!
check Item.count.zero?, 'deleted with their maker'
