// Runs Apache Kafka's tools one after another in one JVM, because a JVM takes longer to start than most
// tools take to run. Each line of input is a command: a class and its arguments, separated by tabs. The
// answer is what the tool printed, then a zero byte and its exit code.
import java.io.*;
import java.lang.reflect.*;
import java.nio.charset.StandardCharsets;

public class Driver {
    static Integer exitCode;

    /** Some tools catch this exception, print it and exit again, so only the first exit counts. */
    static RuntimeException exit(int code) {
        if (exitCode == null) {
            exitCode = code;
            System.setErr(new PrintStream(OutputStream.nullOutputStream()));
            System.setOut(System.err);
        }
        return new RuntimeException("the tool has exited");
    }

    /** Makes tools throw instead of ending the JVM. The package of Exit depends on Kafka's version. */
    static void interceptExits() throws Exception {
        Class<?> exit;
        try {
            exit = Class.forName("org.apache.kafka.common.utils.internals.Exit");
        } catch (ClassNotFoundException older) {
            exit = Class.forName("org.apache.kafka.common.utils.Exit");
        }
        Class<?> procedure = Class.forName(exit.getName() + "$Procedure");
        Object thrower = Proxy.newProxyInstance(exit.getClassLoader(), new Class<?>[] {procedure},
            (proxy, method, arguments) -> { throw exit((Integer) arguments[0]); });
        exit.getMethod("setExitProcedure", procedure).invoke(null, thrower);
        exit.getMethod("setHaltProcedure", procedure).invoke(null, thrower);
    }

    public static void main(String[] args) throws Exception {
        PrintStream out = System.out;
        interceptExits();
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        // Scala's Console keeps the first System.out that it sees, so all commands print to one buffer.
        ByteArrayOutputStream printed = new ByteArrayOutputStream();
        for (String line = commands.readLine(); line != null; line = commands.readLine()) {
            String[] words = line.split("\t", -1);
            String[] arguments = java.util.Arrays.copyOfRange(words, 1, words.length);
            ByteArrayOutputStream complained = new ByteArrayOutputStream();
            printed.reset();
            System.setOut(new PrintStream(printed, true));
            System.setErr(new PrintStream(complained, true));
            exitCode = null;
            try {
                Class.forName(words[0]).getMethod("main", String[].class).invoke(null, (Object) arguments);
            } catch (InvocationTargetException error) {
                error.getCause().printStackTrace();
                exit(1);
            }
            out.write(printed.toByteArray());
            out.write(complained.toByteArray());
            out.println("\0" + (exitCode == null ? 0 : exitCode));
            out.flush();
        }
        // A tool that failed may have left threads behind.
        Runtime.getRuntime().halt(0);
    }
}
