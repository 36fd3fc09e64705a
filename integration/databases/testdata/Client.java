import java.sql.DriverManager;
import java.sql.SQLException;

// Client inserts rows into a table until it is killed, and prints each one that was acknowledged. Arguments: URL and table.
public class Client {
  public static void main(String[] args) throws InterruptedException {
    for (int i = 0; ; Thread.sleep(100)) {
      try (var connection = DriverManager.getConnection(args[0])) {
        for (; ; Thread.sleep(100)) {
          var row = "row-jdbc-" + i++;
          connection.createStatement().execute("INSERT INTO " + args[1] + " VALUES ('" + row + "')");
          System.out.println(row);
        }
      } catch (SQLException e) {
        System.out.println(e);
      }
    }
  }
}
