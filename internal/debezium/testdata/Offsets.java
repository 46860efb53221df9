import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.*;
import org.apache.kafka.connect.json.JsonConverter;
import org.apache.kafka.connect.storage.FileOffsetBackingStore;

// Writes a file of offsets, with the jars of Kafka Connect: java -cp "LIBS/*" Offsets.java FILE KEY VALUE KEY VALUE ...
// The file for TestFileOffset uses '["kafka",{"server":"shop"}]' '{"file":"bin.000003","pos":194}'
// '["kafka",{"server":"other"}]' '{"file":"bin.000004","pos":4}' '["kafka",{"server":"gone"}]' null
public class Offsets extends FileOffsetBackingStore {
    Offsets() { super(keys()); }

    static JsonConverter keys() {
        JsonConverter c = new JsonConverter();
        c.configure(Map.of("schemas.enable", "false"), true);
        return c;
    }

    public static void main(String[] args) throws Exception {
        Map<ByteBuffer, ByteBuffer> all = new HashMap<>();
        for (int i = 1; i < args.length; i += 2) all.put(bytes(args[i]), args[i + 1].equals("null") ? null : bytes(args[i + 1]));
        Offsets store = new Offsets();
        var file = FileOffsetBackingStore.class.getDeclaredField("file");
        file.setAccessible(true);
        file.set(store, new java.io.File(args[0]));
        store.data = all;
        store.save();
    }

    static ByteBuffer bytes(String s) { return ByteBuffer.wrap(s.getBytes(StandardCharsets.UTF_8)); }
}
