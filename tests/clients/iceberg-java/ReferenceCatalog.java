import com.fasterxml.jackson.annotation.JsonAutoDetect;
import com.fasterxml.jackson.annotation.PropertyAccessor;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.PropertyNamingStrategies;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.util.RawValue;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.nio.charset.StandardCharsets;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import org.apache.iceberg.TableMetadata;
import org.apache.iceberg.TableMetadataParser;
import org.apache.iceberg.TableOperations;
import org.apache.iceberg.catalog.Namespace;
import org.apache.iceberg.catalog.TableIdentifier;
import org.apache.iceberg.exceptions.AlreadyExistsException;
import org.apache.iceberg.exceptions.CommitFailedException;
import org.apache.iceberg.exceptions.NoSuchTableException;
import org.apache.iceberg.exceptions.NoSuchViewException;
import org.apache.iceberg.inmemory.InMemoryCatalog;
import org.apache.iceberg.inmemory.InMemoryFileIO;
import org.apache.iceberg.rest.CatalogHandlers;
import org.apache.iceberg.rest.RESTSerializers;
import org.apache.iceberg.rest.requests.CreateTableRequest;
import org.apache.iceberg.rest.requests.CreateViewRequest;
import org.apache.iceberg.rest.requests.UpdateTableRequest;
import org.apache.iceberg.view.ViewMetadata;
import org.apache.iceberg.view.ViewMetadataParser;
import org.apache.iceberg.view.ViewOperations;

/**
 * Iceberg's own REST handlers for the table or view `db.t`, with one JSON line for each request and response.
 *
 * <p>A request has a `call` (create, commit, load, register or drop), a `kind` (tables or views) and a `body`. With `dry`, nothing is stored.
 * `load` parses the metadata in the body, and `register` makes it current. A response
 * has a `status`, and an `error` or the `metadata` as Java writes it.
 */
public class ReferenceCatalog extends InMemoryCatalog {
  static final Namespace DB = Namespace.of("db");
  static final TableIdentifier NAME = TableIdentifier.of(DB, "t");
  static final InMemoryFileIO IO = new InMemoryFileIO(); // all instances share their files
  static final ObjectMapper JSON = new ObjectMapper()
      .setVisibility(PropertyAccessor.FIELD, JsonAutoDetect.Visibility.ANY)
      .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
      .setPropertyNamingStrategy(PropertyNamingStrategies.KEBAB_CASE);

  static class Unloadable extends RuntimeException {
    Unloadable(RuntimeException cause) {
      super(cause.toString());
    }
  }

  static class DryRun extends RuntimeException {}

  final Set<String> files = new HashSet<>();
  boolean dry;

  public static void main(String[] arguments) throws IOException {
    RESTSerializers.registerAll(JSON);
    ReferenceCatalog catalog = new ReferenceCatalog();
    catalog.initialize("reference", Map.of("warehouse", "s3://lake"));
    catalog.createNamespace(DB);
    BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    for (String line; (line = input.readLine()) != null; ) {
      System.out.write(JSON.writeValueAsBytes(catalog.respond(JSON.readTree(line))));
      System.out.println();
    }
  }

  ObjectNode respond(JsonNode request) {
    ObjectNode response = JSON.createObjectNode().put("status", 200);
    dry = request.path("dry").asBoolean();
    try {
      boolean isView = request.get("kind").asText().equals("views");
      return response.putRawValue("metadata", new RawValue(call(request.get("call").asText(), isView, request.get("body"))));
    } catch (DryRun accepted) {
      return response;
    } catch (CommitFailedException | AlreadyExistsException error) {
      return response.put("status", 409).put("error", error.toString());
    } catch (NoSuchTableException | NoSuchViewException error) {
      return response.put("status", 404).put("error", error.toString());
    } catch (RuntimeException | IOException error) {
      return response.put("status", 400).put("error", error.toString());
    }
  }

  String call(String call, boolean isView, JsonNode body) throws IOException {
    switch (call) {
      case "load":
        return isView ? written(ViewMetadataParser.fromJson(body)) : written(TableMetadataParser.fromJson(body));
      case "register":
        call("drop", isView, null);
        if (isView) {
          newViewOps(NAME).commit(null, ViewMetadataParser.fromJson(body));
        } else {
          newTableOps(NAME).commit(null, TableMetadataParser.fromJson(body));
        }
        return call("load", isView, body);
      case "commit":
        UpdateTableRequest commit = JSON.treeToValue(body, UpdateTableRequest.class);
        return written(isView
            ? CatalogHandlers.updateView(this, NAME, commit).metadata()
            : CatalogHandlers.updateTable(this, NAME, commit).tableMetadata());
      case "create":
        if (isView) {
          return written(CatalogHandlers.createView(this, DB, JSON.treeToValue(body, CreateViewRequest.class)).metadata());
        }
        CreateTableRequest create = JSON.treeToValue(body, CreateTableRequest.class);
        return loadable((create.stageCreate()
            ? CatalogHandlers.stageTableCreate(this, DB, create)
            : CatalogHandlers.createTable(this, DB, create)).tableMetadata());
      case "drop":
        dropView(NAME);
        dropTable(NAME, false);
        files.stream().filter(IO::fileExists).forEach(IO::deleteFile);
        files.clear();
        return "null";
      default:
        throw new AssertionError(call);
    }
  }

  static String written(Object metadata) {
    if (metadata instanceof ViewMetadata view) {
      view.schema(); // fails without a current version or its schema
      return ViewMetadataParser.toJson(view);
    }
    TableMetadata table = (TableMetadata) metadata;
    table.spec().partitionType();
    table.sortOrder().fields();
    return TableMetadataParser.toJson(table);
  }

  static String loadable(Object metadata) {
    try {
      String text = written(metadata);
      return written(metadata instanceof ViewMetadata ? ViewMetadataParser.fromJson(text) : TableMetadataParser.fromJson(text));
    } catch (RuntimeException error) {
      throw new Unloadable(error);
    }
  }

  @Override
  protected TableOperations newTableOps(TableIdentifier name) {
    return guarded(TableOperations.class, super.newTableOps(name));
  }

  @Override
  protected ViewOperations newViewOps(TableIdentifier name) {
    return guarded(ViewOperations.class, super.newViewOps(name));
  }

  /** Stops a commit that is a dry run or would make the table unloadable, and notes the files that `drop` must free. */
  <T> T guarded(Class<T> type, T operations) {
    return type.cast(Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type}, (proxy, method, arguments) -> {
      if (method.getName().equals("commit")) {
        loadable(arguments[1]);
        if (dry) {
          throw new DryRun();
        }
      }
      try {
        Object result = method.invoke(operations, arguments);
        if (result instanceof TableMetadata table) {
          files.add(table.metadataFileLocation());
        } else if (result instanceof ViewMetadata view) {
          files.add(view.metadataFileLocation());
        }
        return result;
      } catch (InvocationTargetException error) {
        throw error.getCause();
      }
    }));
  }
}
