import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.ResultSet;

/** Prints the region that pgjdbc reaches with each targetServerType. */
public class TargetServerType {
    public static void main(String[] arguments) throws Exception {
        for (String type : new String[] {"primary", "secondary", "preferSecondary"}) {
            String url = "jdbc:postgresql://" + arguments[0] + "/postgres?user=admin&targetServerType=" + type;
            try (Connection connection = DriverManager.getConnection(url)) {
                ResultSet rows = connection.createStatement().executeQuery("SELECT region FROM sys.topology WHERE is_self");
                rows.next();
                System.out.println(rows.getString(1));
            }
        }
    }
}
