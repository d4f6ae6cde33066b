import com.zaxxer.hikari.HikariDataSource;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.SQLTransientConnectionException;
import java.sql.Statement;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;

/** Applies transactions exactly once, through conflicts, lost connections and switchovers. */
public final class Transactions {
    /** May run several times, so it must have no effects outside the database. */
    public interface Body<T> {
        T run(Connection connection) throws SQLException;
    }

    /** The transaction may have committed. Ask {@link #committed} again before repeating it. */
    public static final class OutcomeUnknownException extends Exception {
        private static final long serialVersionUID = 1;
        public final String transactionId;

        OutcomeUnknownException(String transactionId, SQLException cause) {
            super("the outcome of transaction " + transactionId + " is unknown", cause);
            this.transactionId = transactionId;
        }
    }

    /** The body may have committed a part of its work, so it is not run again. */
    public static final class TransactionEndedException extends IllegalStateException {
        private static final long serialVersionUID = 1;

        TransactionEndedException(Exception cause) {
            super("the transaction's body ran COMMIT, ROLLBACK or RESET ALL", cause);
        }
    }

    // The setting is 'open' in this transaction, 'committed' after its commit, and empty after its rollback.
    private static final String STATE = "quorate_client.transaction";
    private static final String MARK = "SET " + STATE + " = 'committed'; SET LOCAL " + STATE + " = 'open'";
    // Only the primary gives an id, so even a body that only reads never succeeds on a standby.
    // The timeout ends a session whose COMMIT never arrives, which makes its outcome final.
    private static final String BEFORE_COMMIT = "SELECT pg_current_xact_id()::text, "
            + "current_setting('" + STATE + "'), set_config('" + STATE + "', '', false), "
            + "set_config('idle_in_transaction_session_timeout', '5s', true)";
    private static final String REFUSED_COMMIT = "2D000";
    private static final Set<String> CONFLICTS = Set.of("40001", "40P01");
    private static final Set<String> OVERLOAD = Set.of("53000", "53300");
    private static final Set<String> WRONG_NODE = Set.of("25006", "25P03", "57P01", "57P02", "57P03", "57P05");

    private final HikariDataSource pool;
    private final Duration timeout;

    /** The pool's URL needs targetServerType=primary and a socketTimeout. */
    public Transactions(HikariDataSource pool, Duration timeout) {
        this.pool = pool;
        this.timeout = timeout;
    }

    /** After an SQLException, nothing was committed. */
    public <T> T run(Body<T> body) throws SQLException, OutcomeUnknownException {
        long deadline = System.nanoTime() + timeout.toNanos();
        for (int attempt = 1; ; attempt++) {
            try {
                return attempt(body);
            } catch (SQLException error) {
                boolean isOverload = OVERLOAD.contains(state(error));
                boolean isRetryable = isOverload || CONFLICTS.contains(state(error)) || needsAnotherNode(error);
                long doubled = 1L << Math.min(attempt, 8);
                long limit = isOverload ? Math.min(2_000, 25 * doubled) : Math.min(250, doubled);
                if (!isRetryable || !pause(ThreadLocalRandom.current().nextLong(limit), deadline)) {
                    throw error;
                }
            }
        }
    }

    private <T> T attempt(Body<T> body) throws SQLException, OutcomeUnknownException {
        T result = null;
        String id = null;
        // The pool rolls back a transaction that is still open.
        try (Connection connection = pool.getConnection()) {
            try (Statement statement = connection.createStatement()) {
                connection.setAutoCommit(false);
                statement.execute(MARK);
                result = body.run(connection);
                id = prepareCommit(statement);
                connection.commit();
                return result;
            } catch (SQLException | RuntimeException error) {
                boolean isRefused = error instanceof SQLException && state((SQLException) error).equals(REFUSED_COMMIT);
                if (error instanceof TransactionEndedException || id == null && (isRefused || hasEnded(connection))) {
                    // The setting may stay 'committed' in this session.
                    pool.evictConnection(connection);
                    throw new TransactionEndedException(error);
                }
                if (error instanceof SQLException && needsAnotherNode((SQLException) error)) {
                    pool.evictConnection(connection);
                }
                throw error;
            }
        } catch (SQLException error) {
            if (id != null && !CONFLICTS.contains(state(error)) && committed(id)) {
                return result;
            }
            throw error;
        }
    }

    /** Checks that the body has left the transaction open, and returns its id. */
    private static String prepareCommit(Statement statement) throws SQLException {
        ResultSet row = statement.executeQuery(BEFORE_COMMIT);
        String id = first(row);
        if (!row.getString(2).equals("open")) {
            throw new TransactionEndedException(null);
        }
        return id;
    }

    /** Whether a body that has failed is known to have ended its transaction. */
    private static boolean hasEnded(Connection connection) {
        try (Statement statement = connection.createStatement()) {
            if (connection.getAutoCommit()) {
                return true;
            }
            connection.rollback();
            return first(statement.executeQuery("SHOW " + STATE)).equals("committed");
        } catch (SQLException error) {
            return false;
        }
    }

    /** Whether the transaction with this pg_current_xact_id() committed. Either answer is final. */
    public boolean committed(String id) throws OutcomeUnknownException {
        long deadline = System.nanoTime() + timeout.toNanos();
        SQLException last = null;
        do {
            try (Connection connection = pool.getConnection();
                    PreparedStatement query = connection.prepareStatement("SELECT pg_xact_status(?::xid8)")) {
                query.setString(1, id);
                String status = first(query.executeQuery());
                if (status == null) {
                    break;
                } else if (!status.equals("in progress")) {
                    return status.equals("committed");
                }
                // A former primary would say "in progress" forever.
                pool.evictConnection(connection);
            } catch (SQLException error) {
                last = error;
            }
        } while (pause(200, deadline));
        throw new OutcomeUnknownException(id, last);
    }

    private static boolean needsAnotherNode(SQLException error) {
        boolean isLost = state(error).startsWith("08") && !state(error).equals("08P01");
        return isLost || WRONG_NODE.contains(state(error)) || error instanceof SQLTransientConnectionException;
    }

    private static String state(SQLException error) {
        return error.getSQLState() == null ? "" : error.getSQLState();
    }

    private static String first(ResultSet rows) throws SQLException {
        rows.next();
        return rows.getString(1);
    }

    /** Returns false after the deadline or an interrupt. */
    private static boolean pause(long millis, long deadline) {
        try {
            Thread.sleep(millis);
            return System.nanoTime() - deadline < 0;
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
            return false;
        }
    }
}
