// HikariCP over pgjdbc, and all that java.sql.DatabaseMetaData can be asked: java -cp … UsePool.java URL, an empty database.
import com.zaxxer.hikari.HikariConfig;
import com.zaxxer.hikari.HikariDataSource;
import java.lang.reflect.Method;
import java.sql.*;
import java.util.*;
import java.util.concurrent.*;

public class UsePool {
    static void check(boolean holds, String what) {
        if (!holds) throw new AssertionError("expected: " + what);
    }

    static void did(String what) {
        System.out.println("did\t" + what);
    }

    static List<String> column(ResultSet rows, String name) throws SQLException {
        List<String> all = new ArrayList<>();
        while (rows.next()) all.add(rows.getString(name));
        return all;
    }

    public static void main(String[] arguments) throws Exception {
        HikariConfig config = new HikariConfig();
        config.setJdbcUrl(arguments[0].replaceFirst("postgresql://([^@]*)@(.*)", "jdbc:postgresql://$2&user=$1"));
        config.setMaximumPoolSize(8);
        config.setConnectionInitSql("set application_name = 'pool'");
        config.setTransactionIsolation("TRANSACTION_REPEATABLE_READ");
        try (HikariDataSource pool = new HikariDataSource(config)) {
            System.out.println("tool\tHikariCP, pgjdbc\t" + System.getProperty("hikari") + ", "
                + org.postgresql.util.DriverInfo.DRIVER_VERSION);
            define(pool);
            borrow(pool);
            describe(pool);
            askEverything(pool);
            update(pool);
        }
    }

    static void define(HikariDataSource pool) throws SQLException {
        try (Connection db = pool.getConnection(); Statement plain = db.createStatement()) {
            plain.execute("create table maker (id int generated always as identity primary key, name varchar(40) not null unique)");
            plain.execute("create table item (id bigserial primary key, maker_id int not null references maker on delete cascade,"
                + " price numeric(10, 2) default 1, twice numeric generated always as (price * 2) stored, tags text[], made timestamptz)");
            plain.execute("create index item_by_price on item (price desc, id)");
            plain.execute("comment on table item is 'what is made'");
            plain.execute("comment on column item.price is 'in euros'");
            plain.execute("create view dear as select * from item where price > 10");
            plain.execute("create function twice(n int, out m int) language sql as 'select n * 2'");
        }
    }

    static void borrow(HikariDataSource pool) throws Exception {
        ExecutorService threads = Executors.newFixedThreadPool(16);
        List<Future<Integer>> all = new ArrayList<>();
        for (int n = 0; n < 200; n++) {
            String name = "m" + n;
            all.add(threads.submit(() -> {
                try (Connection db = pool.getConnection();
                     PreparedStatement add = db.prepareStatement("insert into maker (name) values (?)", Statement.RETURN_GENERATED_KEYS)) {
                    db.setAutoCommit(false);
                    add.setString(1, name);
                    check(add.executeUpdate() == 1, "one row");
                    try (ResultSet keys = add.getGeneratedKeys()) {
                        keys.next();
                        db.commit();
                        return keys.getInt(1);
                    }
                }
            }));
        }
        Set<Integer> keys = new HashSet<>();
        for (Future<Integer> one : all) keys.add(one.get(60, TimeUnit.SECONDS));
        threads.shutdown();
        check(keys.size() == 200, "200 keys");
        try (Connection db = pool.getConnection()) {
            check(db.isValid(5) && db.getTransactionIsolation() == Connection.TRANSACTION_REPEATABLE_READ, "a connection as configured");
        }
        did("200 transactions by 16 threads over 8 connections, generated keys");
    }

    static void describe(HikariDataSource pool) throws SQLException {
        try (Connection db = pool.getConnection()) {
            DatabaseMetaData about = db.getMetaData();
            check(about.getDatabaseProductName().equals("PostgreSQL"), "PostgreSQL");
            check(column(about.getTables(null, "public", "%", new String[] {"TABLE", "VIEW"}), "TABLE_NAME").equals(List.of("item", "maker", "dear")), "tables");
            check(column(about.getColumns(null, "public", "item", "%"), "COLUMN_NAME").equals(List.of("id", "maker_id", "price", "twice", "tags", "made")), "columns");
            try (ResultSet rows = about.getColumns(null, null, "item", "price")) {
                check(rows.next() && rows.getInt("COLUMN_SIZE") == 10 && rows.getInt("DECIMAL_DIGITS") == 2
                    && rows.getString("REMARKS").equals("in euros") && rows.getInt("DATA_TYPE") == Types.NUMERIC, "a column");
            }
            try (ResultSet rows = about.getColumns(null, null, "item", "twice")) {
                check(rows.next() && rows.getString("IS_GENERATEDCOLUMN").equals("YES"), "a generated column");
            }
            check(column(about.getPrimaryKeys(null, null, "item"), "PK_NAME").equals(List.of("item_pkey")), "the primary key");
            try (ResultSet rows = about.getImportedKeys(null, null, "item")) {
                check(rows.next() && rows.getString("PKTABLE_NAME").equals("maker") && rows.getInt("DELETE_RULE") == DatabaseMetaData.importedKeyCascade, "a foreign key");
            }
            check(column(about.getExportedKeys(null, null, "maker"), "FKTABLE_NAME").equals(List.of("item")), "who refers to it");
            check(column(about.getCrossReference(null, null, "maker", null, null, "item"), "FKCOLUMN_NAME").equals(List.of("maker_id")), "the reference");
            check(column(about.getIndexInfo(null, null, "item", false, true), "INDEX_NAME").equals(List.of("item_pkey", "item_by_price", "item_by_price")), "indexes");
            check(column(about.getFunctionColumns(null, "public", "twice", "%"), "COLUMN_NAME").containsAll(List.of("n", "m")), "a function's arguments");
            check(column(about.getBestRowIdentifier(null, null, "item", DatabaseMetaData.bestRowSession, false), "COLUMN_NAME").equals(List.of("id")), "the row's identifier");
            check(column(about.getTablePrivileges(null, null, "item"), "PRIVILEGE").contains("SELECT"), "privileges");
            try (PreparedStatement read = db.prepareStatement("select price, made from item where id = ?")) {
                ResultSetMetaData columns = read.getMetaData();
                check(columns.getScale(1) == 2 && columns.getColumnTypeName(2).equals("timestamptz") && columns.getTableName(1).equals("item"), "columns before a run");
                check(read.getParameterMetaData().getParameterType(1) == Types.BIGINT, "a parameter's type");
            }
        }
        did("tables, columns, keys, indexes, functions, privileges by DatabaseMetaData");
    }

    /// Each of its methods, with patterns that match all where it takes names: none may fail.
    static void askEverything(HikariDataSource pool) throws Exception {
        int asked = 0;
        try (Connection db = pool.getConnection()) {
            DatabaseMetaData about = db.getMetaData().unwrap(org.postgresql.jdbc.PgDatabaseMetaData.class);
            for (Method method : DatabaseMetaData.class.getMethods()) {
                Object[] given = new Object[method.getParameterCount()];
                for (int n = 0; n < given.length; n++) {
                    Class<?> kind = method.getParameterTypes()[n];
                    given[n] = kind == int.class ? (Object) 1 : kind == boolean.class ? (Object) false : kind == String.class && n == 2 ? "item" : null;
                }
                if (method.getDeclaringClass() != DatabaseMetaData.class) continue;
                try {
                    Object answer = method.invoke(about, given);
                    if (answer instanceof ResultSet) column((ResultSet) answer, ((ResultSet) answer).getMetaData().getColumnName(1));
                    asked++;
                } catch (java.lang.reflect.InvocationTargetException error) {
                    // What the driver itself does not offer is not for the server to answer.
                    if (!(error.getCause() instanceof SQLFeatureNotSupportedException)) throw new AssertionError(method.getName(), error.getCause());
                }
            }
        }
        check(asked > 150, "most methods: " + asked);
        did("most methods of DatabaseMetaData");
    }

    static void update(HikariDataSource pool) throws SQLException {
        try (Connection db = pool.getConnection()) {
            db.setAutoCommit(false);
            try (PreparedStatement add = db.prepareStatement("insert into item (maker_id, price, tags) values (1, ?, ?)")) {
                for (int n = 0; n < 1000; n++) {
                    add.setBigDecimal(1, new java.math.BigDecimal(n));
                    add.setArray(2, db.createArrayOf("text", new String[] {"a", "" + n}));
                    add.addBatch();
                }
                check(Arrays.stream(add.executeBatch()).sum() == 1000, "a batch");
            }
            Savepoint point = db.setSavepoint("here");
            db.createStatement().execute("delete from item");
            db.rollback(point);
            try (Statement read = db.createStatement(ResultSet.TYPE_SCROLL_INSENSITIVE, ResultSet.CONCUR_UPDATABLE);
                 ResultSet rows = read.executeQuery("select id, price from item order by id")) {
                check(rows.absolute(10), "the tenth row");
                rows.updateInt("price", 5000);
                rows.updateRow();
            }
            try (Statement read = db.createStatement()) {
                read.setFetchSize(100);
                try (ResultSet rows = read.executeQuery("select price from item order by price desc")) {
                    check(rows.next() && rows.getInt(1) == 5000, "the updated row");
                    int seen = 1;
                    while (rows.next()) seen++;
                    check(seen == 1000, "all rows in portions");
                }
            }
            try (CallableStatement call = db.prepareCall("{? = call twice(?)}")) {
                call.registerOutParameter(1, Types.INTEGER);
                call.setInt(2, 21);
                call.execute();
                check(call.getInt(1) == 42, "a called function");
            }
            db.commit();
        }
        did("batches, arrays, savepoints, updatable result sets, fetch sizes, called functions");
    }
}
