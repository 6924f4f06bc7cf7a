import io.minio.MinioClient;
import java.lang.reflect.Constructor;
import java.lang.reflect.Field;
import java.lang.reflect.InvocationTargetException;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.logging.Handler;
import java.util.logging.LogRecord;
import java.util.logging.Logger;

/**
 * Calls the top-level tests of minio-java's functional suite, and continues after a failure, which the suite's main() does not.
 * Arguments: URL, access key, secret key, then the tests as CLASS.METHOD. See minio_java.py for the variables and the output.
 */
public final class JavaDriver {
    private static final String REGION = "us-east-1";

    public static void main(String[] arguments) throws Exception {
        String url = arguments[0], accessKey = arguments[1], secretKey = arguments[2];
        MinioClient client = MinioClient.builder().endpoint(url).credentials(accessKey, secretKey).build();
        client.ignoreCertCheck();
        boolean isVersion8 = arguments[3].startsWith("FunctionalTest.");
        Map<String, Object> suites = isVersion8 ? version8(client, url, accessKey, secretKey) : version9(client, url, accessKey, secretKey);
        Logger.getLogger("").addHandler(new Handler() {
            @Override public void publish(LogRecord record) { System.out.println("@warning " + record.getMessage()); }
            @Override public void flush() {}
            @Override public void close() {}
        });
        for (String test : List.of(arguments).subList(3, arguments.length)) {
            String[] names = test.split("\\.");
            System.out.println("@start " + names[1]);
            try {
                Class.forName(names[0]).getMethod(names[1]).invoke(suites.get(names[0]));
                System.out.println("@returned");
            } catch (InvocationTargetException error) {
                error.getCause().printStackTrace(System.out);
            }
        }
        System.exit(0); // The HTTP client's threads would keep the process alive for a minute.
    }

    /** The S3 tests are static methods, and their settings are private static fields. */
    private static Map<String, Object> version8(MinioClient client, String url, String accessKey, String secretKey) throws Exception {
        Object kms = create("io.minio.ServerSideEncryptionKms", System.getenv("MINT_KEY_ID"), Map.of("purpose", "test"));
        Map<String, Object> fields = Map.of(
                "client", client, "endpoint", url, "region", REGION, "isSecureEndpoint", url.startsWith("https:"),
                "mintEnv", true, "isRunOnFail", true, "sseKms", kms, "sqsArn", System.getenv("MINIO_JAVA_TEST_SQS_ARN"),
                "dataFile1Kb", Path.of("datafile-1-kB").toAbsolutePath(), "dataFile6Mb", Path.of("datafile-6-MB").toAbsolutePath());
        for (Map.Entry<String, Object> entry : fields.entrySet()) {
            Field field = Class.forName("FunctionalTest").getDeclaredField(entry.getKey());
            field.setAccessible(true);
            field.set(null, entry.getValue());
        }
        Object builder = Class.forName("io.minio.admin.MinioAdminClient").getMethod("builder").invoke(null);
        builder.getClass().getMethod("endpoint", String.class).invoke(builder, url);
        builder.getClass().getMethod("credentials", String.class, String.class).invoke(builder, accessKey, secretKey);
        Object admin = builder.getClass().getMethod("build").invoke(builder);
        admin.getClass().getMethod("ignoreCertCheck").invoke(admin);
        return Map.of("TestMinioAdminClient", create("TestMinioAdminClient", admin, true));
    }

    private static Map<String, Object> version9(MinioClient client, String url, String accessKey, String secretKey) throws Exception {
        return Map.of("TestMinioClient", create("TestMinioClient", create("TestArgs", url, accessKey, secretKey, REGION), false, client));
    }

    private static Object create(String name, Object... arguments) throws Exception {
        for (Constructor<?> constructor : Class.forName(name).getConstructors()) {
            if (constructor.getParameterCount() == arguments.length) {
                return constructor.newInstance(arguments);
            }
        }
        throw new NoSuchMethodException(name);
    }
}
