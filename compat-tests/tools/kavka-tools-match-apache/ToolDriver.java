// Runs Apache Kafka's tools one after another in one JVM, and keeps their streams apart and unchanged.
// Each line of input holds stdin, a class and its arguments; each line of output holds the exit code, stdout
// and stderr. All fields but the exit code are in Base64, with a space between them.
import java.io.*;
import java.lang.reflect.*;
import java.nio.charset.StandardCharsets;
import java.util.*;

public class ToolDriver {
    static volatile Integer exitCode;

    /** Scala's Console and log4j keep the first stream that they see, and some tools close it. */
    static class Captured extends PrintStream {
        Captured() {
            super(new ByteArrayOutputStream() {
                // A tool may catch the exception that stands for its exit, and print it.
                @Override public void write(int value) { if (exitCode == null) super.write(value); }
                @Override public void write(byte[] bytes, int from, int count) {
                    if (exitCode == null) super.write(bytes, from, count);
                }
            }, true, StandardCharsets.UTF_8);
        }

        @Override public void close() { flush(); }

        String take() {
            ByteArrayOutputStream bytes = (ByteArrayOutputStream) out;
            String taken = Base64.getEncoder().encodeToString(bytes.toByteArray());
            bytes.reset();
            return taken;
        }
    }

    static void interceptExits() throws Exception {
        Class<?> exit = Class.forName("org.apache.kafka.common.utils.internals.Exit");
        Class<?> procedure = Class.forName(exit.getName() + "$Procedure");
        Object thrower = Proxy.newProxyInstance(exit.getClassLoader(), new Class<?>[] {procedure},
            (proxy, method, arguments) -> {
                if (exitCode == null) exitCode = (Integer) arguments[0];
                throw new RuntimeException("the tool has exited");
            });
        exit.getMethod("setExitProcedure", procedure).invoke(null, thrower);
        exit.getMethod("setHaltProcedure", procedure).invoke(null, thrower);
    }

    /** The console consumers print their last line in a shutdown hook, so each tool's hooks run at its end. */
    static List<Runnable> interceptShutdownHooks() throws Exception {
        Class<?> exit = Class.forName("org.apache.kafka.common.utils.internals.Exit");
        Class<?> adder = Class.forName(exit.getName() + "$ShutdownHookAdder");
        List<Runnable> hooks = new ArrayList<>();
        Object collector = Proxy.newProxyInstance(exit.getClassLoader(), new Class<?>[] {adder},
            (proxy, method, arguments) -> { hooks.add((Runnable) arguments[1]); return null; });
        exit.getMethod("setShutdownHookAdder", adder).invoke(null, collector);
        return hooks;
    }

    public static void main(String[] args) throws Exception {
        PrintStream answers = System.out;
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        Captured out = new Captured(), err = new Captured();
        System.setOut(out);
        System.setErr(err);
        interceptExits();
        List<Runnable> hooks = interceptShutdownHooks();
        for (String line = commands.readLine(); line != null; line = commands.readLine()) {
            byte[][] fields = Arrays.stream(line.split(" ", -1)).map(Base64.getDecoder()::decode).toArray(byte[][]::new);
            String[] words = Arrays.stream(fields).map(it -> new String(it, StandardCharsets.UTF_8)).toArray(String[]::new);
            System.setIn(new ByteArrayInputStream(fields[0]));
            exitCode = null;
            try {
                Method main = Class.forName(words[1]).getMethod("main", String[].class);
                main.invoke(null, (Object) Arrays.copyOfRange(words, 2, words.length));
            } catch (InvocationTargetException error) {
                error.getCause().printStackTrace();
                if (exitCode == null) exitCode = 1;
            }
            int code = exitCode == null ? 0 : exitCode;
            exitCode = null;
            for (Runnable hook : hooks) {
                Thread thread = new Thread(hook);
                thread.start();
                thread.join(10_000);
            }
            hooks.clear();
            exitCode = code;
            answers.println(code + " " + out.take() + " " + err.take());
            answers.flush();
        }
        // A tool that failed may have left threads behind.
        Runtime.getRuntime().halt(0);
    }
}
