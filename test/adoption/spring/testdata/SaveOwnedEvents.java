import jakarta.persistence.CascadeType;
import jakarta.persistence.Column;
import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import jakarta.persistence.JoinColumn;
import jakarta.persistence.OneToMany;
import jakarta.persistence.PersistenceConfiguration;
import jakarta.persistence.Table;
import java.util.ArrayList;
import java.util.List;
import org.hibernate.annotations.JdbcTypeCode;
import org.hibernate.type.SqlTypes;

/**
 * Saves an account that owns two events. Hibernate inserts those without their key, and then sets it. The program takes
 * a JDBC URL, a user, a password and the account's id.
 */
class SaveOwnedEvents {
  @Entity(name = "Account")
  @Table(name = "accounts")
  static class Account {
    @Id String id;

    long balance;

    @OneToMany(cascade = CascadeType.PERSIST)
    @JoinColumn(name = "aggregate_id")
    List<Event> events = new ArrayList<>();
  }

  @Entity(name = "Event")
  @Table(name = "outbox")
  static class Event {
    @Id
    @GeneratedValue(strategy = GenerationType.IDENTITY)
    Long id;

    @Column(name = "aggregate_type")
    String aggregateType = "account";

    @Column(name = "event_type")
    String eventType = "Deposited";

    @JdbcTypeCode(SqlTypes.JSON)
    String payload;
  }

  public static void main(String[] args) {
    var account = new Account();
    account.id = args[3];
    while (account.balance < 2) {
      var event = new Event();
      event.payload = "{\"balance\": " + ++account.balance + "}";
      account.events.add(event);
    }
    var configuration = new PersistenceConfiguration("accounts")
        .managedClass(Account.class)
        .managedClass(Event.class)
        .property(PersistenceConfiguration.JDBC_URL, args[0])
        .property(PersistenceConfiguration.JDBC_USER, args[1])
        .property(PersistenceConfiguration.JDBC_PASSWORD, args[2]);
    try (var factory = configuration.createEntityManagerFactory()) {
      factory.runInTransaction(manager -> manager.persist(account));
    }
  }
}
