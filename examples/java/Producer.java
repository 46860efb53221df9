import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.List;
import java.util.Random;
import tools.jackson.databind.json.JsonMapper;

/** Makes random deposits. Each one commits together with its outbox event. */
public final class Producer {
  record Deposited(String account, long amount, long balance) {}

  static void deposit(Connection db, String account, long amount) throws SQLException {
    try (var update = db.prepareStatement(
            "UPDATE accounts SET balance = balance + ? WHERE id = ? RETURNING balance");
        var outbox = db.prepareStatement("""
            INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
            VALUES ('account', ?, 'Deposited', ?::jsonb)""")) {
      // The UPDATE locks the account until the commit, so its events commit in the order of its changes.
      update.setLong(1, amount);
      update.setString(2, account);
      var row = update.executeQuery();
      if (!row.next()) {
        throw new IllegalArgumentException("no account " + account);
      }
      var event = new Deposited(account, amount, row.getLong("balance"));
      outbox.setString(1, account);
      outbox.setString(2, JsonMapper.shared().writeValueAsString(event));
      outbox.executeUpdate();
      db.commit();
    } catch (SQLException | RuntimeException e) {
      db.rollback();
      throw e;
    }
  }

  public static void main(String[] args) throws SQLException, InterruptedException {
    var accounts = List.of("alice", "bob", "carol");
    var random = new Random();
    try (var db = DriverManager.getConnection(System.getenv("JDBC_URL"))) {
      db.setAutoCommit(false);
      while (true) {
        var account = accounts.get(random.nextInt(accounts.size()));
        var amount = random.nextLong(1, 101);
        deposit(db, account, amount);
        System.out.println("deposited " + amount + " to " + account);
        Thread.sleep(100);
      }
    }
  }
}
