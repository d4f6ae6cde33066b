// What pgjdbc's DatabaseMetaData says, on which graphical tools build: java -cp postgresql.jar Metadata.java URL.
import java.sql.*;

public class Metadata {
    interface Question { ResultSet ask() throws SQLException; }

    static void show(String name, Question question) {
        System.out.println("== " + name);
        try (ResultSet rows = question.ask()) {
            ResultSetMetaData columns = rows.getMetaData();
            while (rows.next()) {
                StringBuilder line = new StringBuilder();
                for (int column = 1; column <= columns.getColumnCount(); column++) {
                    line.append(columns.getColumnLabel(column)).append('=').append(rows.getString(column)).append(' ');
                }
                System.out.println(line.toString().trim());
            }
        } catch (SQLException error) {
            System.out.println(error.getSQLState() + " " + error.getMessage());
        }
    }

    public static void main(String[] arguments) throws Exception {
        try (Connection db = DriverManager.getConnection(arguments[0])) {
            DatabaseMetaData about = db.getMetaData();
            String schema = "app";
            show("schemas", () -> about.getSchemas());
            show("tables", () -> about.getTables(null, schema, "%", null));
            show("tables of types", () -> about.getTables(null, null, "%", new String[] {"TABLE", "VIEW", "SEQUENCE", "TYPE"}));
            show("columns", () -> about.getColumns(null, schema, "%", "%"));
            show("primary keys", () -> about.getPrimaryKeys(null, schema, "customers"));
            show("imported keys", () -> about.getImportedKeys(null, schema, "orders"));
            show("exported keys", () -> about.getExportedKeys(null, schema, "customers"));
            show("cross reference", () -> about.getCrossReference(null, schema, "customers", null, schema, "orders"));
            show("indexes", () -> about.getIndexInfo(null, schema, "customers", false, true));
            show("best row identifier", () -> about.getBestRowIdentifier(null, schema, "orders", DatabaseMetaData.bestRowSession, true));
            show("version columns", () -> about.getVersionColumns(null, schema, "orders"));
            show("table privileges", () -> about.getTablePrivileges(null, schema, "%"));
            show("column privileges", () -> about.getColumnPrivileges(null, schema, "orders", "%"));
            show("functions", () -> about.getFunctions(null, schema, "%"));
            show("function columns", () -> about.getFunctionColumns(null, schema, "%", "%"));
            show("procedures", () -> about.getProcedures(null, schema, "%"));
            show("procedure columns", () -> about.getProcedureColumns(null, schema, "%", "%"));
            show("types of users", () -> about.getUDTs(null, schema, "%", null));
            show("table types", () -> about.getTableTypes());
            // Asked for without an order.
            String[] words = about.getSQLKeywords().split(",");
            java.util.Arrays.sort(words);
            System.out.println("== words\n" + String.join("\n", words));
            System.out.println(about.getMaxColumnNameLength() + " " + about.getDefaultTransactionIsolation());
        }
    }
}
