import org.flywaydb.core.Flyway;

/** Applies the example's migrations to the database of a JDBC URL, and then cleans it. */
class MigrateAndClean {
  public static void main(String[] args) {
    var vendor = args[0].split(":")[1];
    var flyway = Flyway.configure()
        .dataSource(args[0], null, null)
        .locations("classpath:db/migration/" + vendor)
        .failOnMissingLocations(true)
        .cleanDisabled(false)
        .load();
    flyway.migrate();
    flyway.clean();
  }
}
