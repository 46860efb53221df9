import org.flywaydb.core.Flyway;

/** Applies the example's migrations and then cleans the database. It takes a JDBC URL, a user and a password. */
class MigrateAndClean {
  public static void main(String[] args) {
    var vendor = args[0].split(":")[1];
    var flyway = Flyway.configure()
        .dataSource(args[0], args[1], args[2])
        .locations("classpath:db/migration/" + vendor)
        .failOnMissingLocations(true)
        .cleanDisabled(false)
        .load();
    flyway.migrate();
    flyway.clean();
  }
}
