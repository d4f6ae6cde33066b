import com.zaxxer.hikari.HikariDataSource;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;

/** Runs each argument after the URL as a transaction's body, and prints the outcome. */
public final class EndedBodies {
    public static void main(String[] arguments) throws Exception {
        try (HikariDataSource pool = new HikariDataSource()) {
            pool.setJdbcUrl(arguments[0]);
            pool.setMaximumPoolSize(1);
            Transactions transactions = new Transactions(pool, Duration.ofSeconds(5));
            for (String sql : List.of(arguments).subList(1, arguments.length)) {
                try {
                    transactions.run(connection -> connection.createStatement().execute(sql));
                    System.out.println("committed");
                } catch (Transactions.TransactionEndedException error) {
                    System.out.println("ended");
                } catch (SQLException error) {
                    System.out.println("failed");
                }
            }
        }
    }
}
