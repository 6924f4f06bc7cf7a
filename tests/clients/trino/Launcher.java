/** Starts Trino from its library jars. Maven Central has no server archive of the recent releases. */
public class Launcher {
    public static void main(String[] arguments) {
        Class<?> server = io.trino.server.Server.class;
        new io.trino.server.Server().start(server.getPackage().getImplementationVersion());
    }
}
