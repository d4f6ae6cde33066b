import com.zaxxer.hikari.HikariDataSource;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;

/**
 * pgjdbc with the token in TOKEN_FILE: {@code java TokenClient JDBC_URL}. It answers each line of input: {@code login}
 * with the result of a new connection, and a number with itself, once the recipe's pool has committed it.
 */
public final class TokenClient {
    public static void main(String[] arguments) throws Exception {
        checkProtection();
        Path file = Path.of(System.getenv("TOKEN_FILE"));
        TokenDataSource source = new TokenDataSource(arguments[0], () -> Files.readString(file));
        try (HikariDataSource pool = new HikariDataSource()) {
            pool.setDataSource(source);
            pool.setMaximumPoolSize(1);
            Transactions transactions = new Transactions(pool, Duration.ofSeconds(60));
            BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
            for (String line; (line = input.readLine()) != null; ) {
                if (line.equals("login")) {
                    System.out.println(logIn(source));
                    continue;
                }
                String insert = "INSERT INTO ledger VALUES (" + Integer.parseInt(line) + ")";
                transactions.run(connection -> connection.createStatement().executeUpdate(insert));
                System.out.println(line);
            }
        }
    }

    private static void checkProtection() {
        String url = "jdbc:postgresql://127.0.0.1/postgres?";
        for (String weak : List.of("", "sslmode=require", "sslmode=verify-ca")) {
            if (!new TokenDataSource(url + weak, () -> "").getUrl().contains("sslmode=verify-full")) {
                throw new AssertionError(weak);
            }
        }
        for (String refused : List.of("sslmode=disable", "sslfactory=org.postgresql.ssl.NonValidatingFactory")) {
            try {
                new TokenDataSource(url + refused, () -> "");
            } catch (IllegalArgumentException expected) {
                continue;
            }
            throw new AssertionError(refused);
        }
    }

    private static String logIn(TokenDataSource source) {
        try (Connection connection = source.getConnection();
                ResultSet rows = connection.createStatement().executeQuery("SELECT system_user")) {
            rows.next();
            return rows.getString(1);
        } catch (SQLException error) {
            return error.getMessage();
        }
    }
}
