import com.zaxxer.hikari.HikariDataSource;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;

/** Bank transfers that are each applied exactly once: {@code seq 100 | java Transfers JDBC_URL}. */
public final class Transfers {
    private static final int ACCOUNTS = 100;
    private static final int WORKERS = 4;

    public static void main(String[] arguments) throws Exception {
        ExecutorService threads = Executors.newFixedThreadPool(WORKERS);
        try (HikariDataSource pool = new HikariDataSource()) {
            pool.setJdbcUrl(arguments[0]);
            pool.setMaximumPoolSize(WORKERS);
            Transactions transactions = new Transactions(pool, Duration.ofSeconds(60));
            BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
            Callable<Void> worker = () -> {
                for (String line; (line = input.readLine()) != null; ) {
                    int number = Integer.parseInt(line);
                    transactions.run(connection -> transfer(connection, number));
                    System.out.println(number);
                }
                return null;
            };
            List<Future<Void>> workers = new ArrayList<>();
            for (int index = 0; index < WORKERS; index++) {
                workers.add(threads.submit(worker));
            }
            for (Future<Void> finished : workers) {
                finished.get();
            }
        } finally {
            threads.shutdown();
        }
    }

    private static int transfer(Connection connection, int number) throws SQLException {
        int source = number % ACCOUNTS;
        int target = number * 7 % ACCOUNTS;
        int amount = number % 9 + 1;
        String update = "UPDATE account SET balance = balance + ? WHERE id = ?";
        execute(connection, update, -amount, source);
        execute(connection, update, amount, target);
        return execute(connection, "INSERT INTO ledger VALUES (?, ?, ?, ?)", number, source, target, amount);
    }

    private static int execute(Connection connection, String sql, int... values) throws SQLException {
        try (PreparedStatement statement = connection.prepareStatement(sql)) {
            for (int index = 0; index < values.length; index++) {
                statement.setInt(index + 1, values[index]);
            }
            return statement.executeUpdate();
        }
    }
}
