import java.sql.Connection;
import java.sql.SQLException;
import java.util.concurrent.Callable;
import org.postgresql.ds.PGSimpleDataSource;

/**
 * Logs in with a new token for each connection, always with sslmode=verify-full. Give the role in the URL, and none to
 * the pool.
 */
@SuppressWarnings("serial")
public final class TokenDataSource extends PGSimpleDataSource {
    private final Callable<String> tokens;

    public TokenDataSource(String url, Callable<String> tokens) {
        setUrl(url);
        // Any server that gets a token can log in with it.
        boolean acceptsAnyCertificate = String.valueOf(getSslfactory()).endsWith("NonValidatingFactory");
        if (acceptsAnyCertificate || "disable".equalsIgnoreCase(getSslMode())) {
            throw new IllegalArgumentException("a token needs verified TLS");
        }
        setSslMode("verify-full");
        setGssEncMode("disable");
        this.tokens = tokens;
    }

    @Override
    public Connection getConnection() throws SQLException {
        String token;
        try {
            token = tokens.call();
        } catch (Exception error) {
            throw new SQLException("the password callback failed", "08001", error);
        }
        return getConnection(getUser(), token);
    }
}
