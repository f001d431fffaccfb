import java.sql.*;
import java.util.Scanner;

/** Like psycopg_client.py, with JDBC and the URL's parts. */
class Jdbc {
  public static void main(String[] args) {
    var env = System.getenv();
    var url = "jdbc:postgresql://%s:%s/%s".formatted(env.get("PGHOST"), env.get("PGPORT"), env.get("PGDATABASE"));
    Connection connection = null;
    for (var input = new Scanner(System.in); input.hasNextLine(); input.nextLine()) {
      try {
        if (connection == null || connection.isClosed())
          connection = DriverManager.getConnection(url, env.get("PGUSER"), env.get("PGPASSWORD"));
        var rows = connection.createStatement().executeQuery(env.get("SQL"));
        rows.next();
        System.out.println(rows.getString(1));
      } catch (SQLException error) {
        System.out.println("failed " + error.getSQLState());
      }
    }
  }
}
