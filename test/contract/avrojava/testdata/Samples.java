import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.nio.ByteBuffer;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.UUID;
import org.apache.avro.Conversion;
import org.apache.avro.Conversions;
import org.apache.avro.LogicalType;
import org.apache.avro.LogicalTypes;
import org.apache.avro.NameValidator;
import org.apache.avro.Schema;
import org.apache.avro.data.TimeConversions;
import org.apache.avro.generic.GenericData;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.EncoderFactory;

/**
 * Reads a JSON array of cases, each an array of references followed by a schema. For each it prints the parser's error,
 * or random values as plain JSON and as the library encodes them. The argument is the seed.
 */
public final class Samples {
  public record Sample(String payload, byte[] encoded) {}

  public record Result(String error, String printed, List<Sample> samples) {}

  /** One value, as the library takes it and as Jackson takes it. */
  private record Value(Object avro, Object json) {
    Value(Object both) {
      this(both, both);
    }
  }

  private static final int SAMPLES = 20;
  private static final int MAX_DEPTH = 6;
  private static final ObjectMapper JSON = new ObjectMapper();
  private static final Random RANDOM = new Random();
  private static final List<Conversion<?>> CONVERSIONS = List.of(
      new Conversions.DecimalConversion(), new Conversions.BigDecimalConversion(), new Conversions.UUIDConversion(),
      new TimeConversions.DateConversion(), new TimeConversions.TimeMillisConversion(), new TimeConversions.TimeMicrosConversion(),
      new TimeConversions.TimestampMillisConversion(), new TimeConversions.LocalTimestampMillisConversion(),
      new TimeConversions.TimestampMicrosConversion(), new TimeConversions.LocalTimestampMicrosConversion(),
      new TimeConversions.TimestampNanosConversion(), new TimeConversions.LocalTimestampNanosConversion());

  public static void main(String[] args) throws IOException {
    RANDOM.setSeed(Long.parseUnsignedLong(args[0]));
    List<Result> results = new ArrayList<>();
    for (String[] texts : JSON.readValue(System.in, String[][].class)) {
      results.add(sample(texts));
    }
    JSON.writeValue(System.out, results);
  }

  private static Result sample(String[] texts) throws IOException {
    // Confluent's serializers read a registered schema with these settings.
    Schema.Parser parser = new Schema.Parser(NameValidator.NO_VALIDATION).setValidateDefaults(false);
    Schema schema = null;
    try {
      for (String text : texts) {
        schema = parser.parse(text);
      }
    } catch (RuntimeException e) {
      return new Result(e.toString(), null, null);
    }
    List<Sample> samples = new ArrayList<>();
    for (int i = 0; i < SAMPLES; i++) {
      Value value = value(schema, 0);
      ByteArrayOutputStream out = new ByteArrayOutputStream();
      new GenericDatumWriter<>(schema).write(value.avro, EncoderFactory.get().directBinaryEncoder(out, null));
      samples.add(new Sample(JSON.writeValueAsString(value.json), out.toByteArray()));
    }
    return new Result(null, schema.toString(), samples);
  }

  private static Value value(Schema schema, int depth) {
    LogicalType type = schema.getLogicalType();
    for (Conversion<?> conversion : CONVERSIONS) {
      if (type != null && conversion.getLogicalTypeName().equals(type.getName())) {
        Object value = logical(type);
        Object raw = Conversions.convertToRawType(value, schema, type, conversion);
        return new Value(raw, RANDOM.nextBoolean() ? value.toString() : otherForm(value, raw));
      }
    }
    return switch (schema.getType()) {
      case NULL -> new Value(null);
      case BOOLEAN -> new Value(RANDOM.nextBoolean());
      case INT -> new Value(RANDOM.nextInt() >> RANDOM.nextInt(32));
      case LONG -> new Value(RANDOM.nextLong() >> RANDOM.nextInt(64));
      case FLOAT -> new Value(Math.scalb((float) RANDOM.nextGaussian(), RANDOM.nextInt(-155, 135)));
      case DOUBLE -> new Value(RANDOM.nextInt(20) == 0 ? Double.NaN : Math.scalb(RANDOM.nextGaussian(), RANDOM.nextInt(-1100, 1050)));
      case STRING -> new Value(text());
      case BYTES, FIXED -> binary(schema);
      case ENUM -> {
        String symbol = pick(schema.getEnumSymbols());
        yield new Value(new GenericData.EnumSymbol(schema, symbol), symbol);
      }
      case ARRAY -> {
        List<Value> items = several(schema.getElementType(), depth);
        yield new Value(items.stream().map(Value::avro).toList(), items.stream().map(Value::json).toList());
      }
      case MAP -> map(schema, depth);
      case RECORD -> fields(schema, depth);
      case UNION -> union(schema, depth);
    };
  }

  private static Object logical(LogicalType type) {
    OffsetDateTime at = Instant.ofEpochSecond(0, RANDOM.nextLong() >> RANDOM.nextInt(1, 40)).atOffset(ZoneOffset.UTC);
    return switch (type.getName()) {
      case "decimal" -> decimal(((LogicalTypes.Decimal) type).getPrecision(), ((LogicalTypes.Decimal) type).getScale());
      case "big-decimal" -> decimal(60, RANDOM.nextInt(-10, 80));
      case "uuid" -> new UUID(RANDOM.nextLong(), RANDOM.nextLong());
      case "date" -> at.toLocalDate();
      case "time-millis", "time-micros" -> at.toLocalTime();
      default -> type.getName().startsWith("local-") ? at.toLocalDateTime() : at.toInstant();
    };
  }

  private static Object otherForm(Object value, Object raw) {
    if (value instanceof Instant at && RANDOM.nextBoolean()) {
      return at.atOffset(ZoneOffset.ofTotalSeconds(900 * RANDOM.nextInt(-48, 56))).toString();
    }
    return raw instanceof Number ? raw : value;
  }

  private static BigDecimal decimal(int precision, int scale) {
    BigInteger digits = new BigInteger(256, RANDOM).mod(BigInteger.TEN.pow(RANDOM.nextInt(Math.min(precision, 70) + 1)));
    return new BigDecimal(RANDOM.nextBoolean() ? digits : digits.negate(), scale);
  }

  private static Value binary(Schema schema) {
    boolean fixed = schema.getType() == Schema.Type.FIXED;
    byte[] bytes = new byte[fixed ? schema.getFixedSize() : RANDOM.nextInt(80)];
    RANDOM.nextBytes(bytes);
    if (bytes.length > 0 && "decimal".equals(schema.getProp("logicalType"))) {
      bytes[0] &= 0x7f; // for an invalid decimal, outboxd rejects base64 that is also a number
    }
    return new Value(fixed ? new GenericData.Fixed(schema, bytes) : ByteBuffer.wrap(bytes), bytes);
  }

  private static List<Value> several(Schema schema, int depth) {
    List<Value> values = new ArrayList<>();
    boolean hasNoValue = (schema.isUnion() && schema.getTypes().isEmpty())
        || (schema.getType() == Schema.Type.ENUM && schema.getEnumSymbols().isEmpty());
    for (int n = hasNoValue || depth > MAX_DEPTH ? 0 : RANDOM.nextInt(3); n > 0; n--) {
      values.add(value(schema, depth + 1));
    }
    return values;
  }

  private static Value map(Schema schema, int depth) {
    Map<String, Object> avro = new LinkedHashMap<>();
    Map<String, Object> json = new LinkedHashMap<>();
    for (Value value : several(schema.getValueType(), depth)) {
      String key = text();
      avro.put(key, value.avro);
      json.put(key, value.json);
    }
    return new Value(avro, json);
  }

  private static Value fields(Schema schema, int depth) {
    GenericData.Record avro = new GenericData.Record(schema);
    Map<String, Object> json = new LinkedHashMap<>();
    List<Schema.Field> fields = new ArrayList<>(schema.getFields());
    while (!fields.isEmpty()) {
      Schema.Field field = fields.remove(RANDOM.nextInt(fields.size()));
      if (field.getProp("omit") != null) {
        avro.put(field.pos(), GenericData.get().getDefaultValue(field));
      } else {
        Value value = value(field.schema(), depth + 1);
        avro.put(field.pos(), value.avro);
        json.put(field.name(), value.json);
      }
    }
    return new Value(avro, json);
  }

  /** The JSON names the branch unless the union is only an optional value. */
  private static Value union(Schema schema, int depth) {
    Schema branch = pick(schema.getTypes());
    if (branch.getType() == Schema.Type.NULL || (depth > MAX_DEPTH && schema.isNullable())) {
      return new Value(null);
    }
    Value value = value(branch, depth + 1);
    return schema.isNullable() && schema.getTypes().size() == 2 ? value : new Value(value.avro, Map.of(branch.getFullName(), value.json));
  }

  private static String text() {
    StringBuilder text = new StringBuilder();
    for (int n = RANDOM.nextInt(6); n > 0; n--) {
      text.appendCodePoint(pick(List.of(RANDOM.nextInt(0x80), RANDOM.nextInt(0xd800), 0x1f600)));
    }
    return text.toString();
  }

  private static <T> T pick(List<T> choices) {
    return choices.get(RANDOM.nextInt(choices.size()));
  }
}
