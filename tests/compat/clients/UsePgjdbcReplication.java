// pgjdbc's replication API reads the change feed: java -cp postgresql.jar UsePgjdbcReplication.java JDBC-URL

import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.Statement;
import org.postgresql.PGConnection;
import org.postgresql.replication.PGReplicationConnection;
import org.postgresql.replication.PGReplicationStream;

public class UsePgjdbcReplication {
    static final String NAME = "client_pgjdbc_feed";

    static PGReplicationConnection api(Connection connection) throws Exception {
        return connection.unwrap(PGConnection.class).getReplicationAPI();
    }

    /** Reads and confirms one transaction on a new connection. Returns the types of its messages. */
    static String readTransaction(String url) throws Exception {
        StringBuilder kinds = new StringBuilder();
        try (Connection feed = DriverManager.getConnection(url);
                PGReplicationStream stream = api(feed).replicationStream().logical().withSlotName(NAME)
                .withSlotOption("proto_version", 1).withSlotOption("publication_names", NAME).start()) {
            while (kinds.indexOf("C") < 0) {
                kinds.append((char) stream.read().get());
            }
            stream.setFlushedLSN(stream.getLastReceiveLSN());
            stream.setAppliedLSN(stream.getLastReceiveLSN());
            stream.forceUpdateStatus();
        }
        return kinds.toString();
    }

    public static void main(String[] arguments) throws Exception {
        String options = "&replication=database&assumeMinServerVersion=9.4&preferQueryMode=simple";
        String[][] cases = {
            {"insert into " + NAME + " values (1, 'one'), (2, 'two')", "BRIIC"},
            {"update " + NAME + " set name = 'uno' where id = 1", "BRUC"},
            {"truncate " + NAME, "BRTC"},
        };
        try (Connection connection = DriverManager.getConnection(arguments[0]); Statement sql = connection.createStatement()) {
            sql.execute("create table " + NAME + " (id int primary key, name text)");
            sql.execute("create publication " + NAME + " for table " + NAME);
            try (Connection feed = DriverManager.getConnection(arguments[0] + options)) {
                api(feed).createReplicationSlot().logical().withSlotName(NAME).withOutputPlugin("pgoutput").make();
                for (String[] one : cases) {
                    sql.execute(one[0]);
                    String kinds = readTransaction(arguments[0] + options);
                    if (!kinds.equals(one[1])) {
                        throw new AssertionError(one[0] + ": " + kinds);
                    }
                }
                api(feed).dropReplicationSlot(NAME);
            }
            sql.execute("drop publication " + NAME + "; drop table " + NAME);
        }
    }
}
