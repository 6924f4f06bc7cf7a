import org.apache.iceberg.catalog.Namespace;
import org.apache.iceberg.catalog.TableIdentifier;
import org.apache.iceberg.rest.RESTCompatibilityKitCatalogTests;
import org.apache.iceberg.rest.RESTCompatibilityKitViewCatalogTests;
import org.junit.jupiter.api.AfterEach;

/** The kit's tests with locations in the warehouse instead of local directories, and with its optional name tests turned on. */
public class IcebergKit {
  public static class Tables extends RESTCompatibilityKitCatalogTests {
    /** The kit removes only the namespaces of the tests that it runs by default. */
    @AfterEach
    void dropEverything() {
      catalog().listNamespaces().forEach(this::drop);
    }

    private void drop(Namespace namespace) {
      catalog().listNamespaces(namespace).forEach(this::drop);
      catalog().listTables(namespace).forEach(table -> catalog().dropTable(table, false));
      catalog().listViews(namespace).forEach(catalog()::dropView);
      catalog().dropNamespace(namespace);
    }

    @Override
    protected String baseTableLocation(TableIdentifier table) {
      return "s3://lake/chosen/" + table.namespace() + "/" + table.name();
    }

    @Override
    protected boolean supportsNestedNamespaces() {
      return true;
    }

    @Override
    protected boolean supportsNamesWithSlashes() {
      return true;
    }
  }

  public static class Views extends RESTCompatibilityKitViewCatalogTests {
    @Override
    protected String viewLocation(String... segments) {
      return String.join("/", "s3://lake/chosen", String.join("/", segments)).replaceAll("/$", "");
    }
  }
}
