package mysqlsource

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// The server writes random rows. The source streams them, go-mysql's parser reads the same binlog file, and the two must
// agree on every value. The server's own text is the reference elsewhere (TestValuesMatchServer); this test adds an
// independent decoder. Each subtest is named after its seed, so -run reproduces it.
func TestDecoderMatchesGoMySQL(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		for seed := range uint64(harness.Repetitions(3, 200)) {
			t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
				g := &tableGenerator{generator: generator{rand.New(rand.NewPCG(seed, 0))}, server: server}
				compareWithGoMySQL(t, g, server == "mysql" && seed%3 == 2)
			})
		}
	})
}

func compareWithGoMySQL(t *testing.T, g *tableGenerator, compressed bool) {
	const statements, rowsPerStatement = 4, 10
	columns := g.comparableColumns()
	d := newDatabase(t, g.server, "CREATE TABLE outbox "+definition(columns))
	s := newSource(t, d.config())
	start := begin(t, s)
	w := d.session(t, "SET SESSION sql_mode = '', time_zone = '-05:30'")
	if compressed {
		compress(t, w, g.server, 1)
	}
	for range statements {
		w.exec(t, g.insert("outbox", columns, rowsPerStatement))
	}
	ours, _ := rows(t, sourcesuite.Open(t, s, start), statements*rowsPerStatement)
	theirs := parseWithGoMySQL(t, w, g.server, start)
	if len(ours) != len(theirs) {
		t.Fatalf("decoded %d rows, go-mysql %d", len(ours), len(theirs))
	}
	if !slices.ContainsFunc(theirs, func(r goMySQLRow) bool { return len(r.event.Rows) > 1 }) {
		t.Error("no event has more than one row")
	}
	for i, row := range theirs {
		if got, want := len(ours[i].Values), len(row.values); got != want {
			t.Fatalf("row %d has %d columns, in go-mysql %d", i, got, want)
		}
		for c, their := range row.values {
			declared := "INT" // the id
			if c > 0 {
				declared = columns[c-1].column
			}
			our := ours[i].Values[c]
			if our.State == source.Absent || (our.State == source.Null) != (their == nil) {
				t.Errorf("row %d, %.60s: state %d, go-mysql has %#v", i, declared, our.State, their)
			} else if their != nil {
				if got, want := normalize(t, declared, string(our.Data), their, row.event.Table, c); !reflect.DeepEqual(got, want) {
					t.Errorf("row %d, %.60s:\ngot      %.300q\ngo-mysql %.300q", i, declared, fmt.Sprint(got), fmt.Sprint(want))
				}
			}
		}
	}
}

// comparableColumns returns columns of every type that both decoders support, in random order. go-mysql converts no
// character sets, ignores display attributes, and lacks MariaDB's COMPRESSED columns, so those are left out.
func (g *tableGenerator) comparableColumns() []randomColumn {
	var columns []randomColumn
	add := func(n int, generate func() randomColumn, prefix string) {
		for n > 0 {
			c := generate()
			fixedDigits := strings.HasPrefix(c.column, "FLOAT(") || strings.HasPrefix(c.column, "DOUBLE(")
			if strings.HasPrefix(c.column, prefix) && !fixedDigits && !strings.Contains(c.column, "ZEROFILL") && !strings.Contains(c.column, "COMPRESSED") {
				if name, _, ok := strings.Cut(c.column, " CHARACTER SET "); ok {
					c.column = name + " CHARACTER SET utf8mb4"
				}
				columns, n = append(columns, c), n-1
			}
		}
	}
	for _, name := range []string{"TINYINT", "SMALLINT", "MEDIUMINT", "INT", "BIGINT"} {
		add(1, g.integer, name)
		add(1, g.integer, name+" UNSIGNED")
	}
	add(3, g.fraction, "DECIMAL")
	add(1, g.fraction, "FLOAT")
	add(1, g.fraction, "DOUBLE")
	for _, name := range []string{"DATE", "YEAR", "TIME(", "DATETIME(", "TIMESTAMP("} {
		add(2, g.temporal, name)
	}
	add(1, g.textual, "CHAR")
	add(1, g.textual, "VARCHAR")
	add(2, g.textual, "")
	add(1, g.binary, "BINARY")
	add(2, g.binary, "")
	add(1, g.enumOrSet, "ENUM")
	add(1, g.enumOrSet, "SET")
	add(2, g.bits, "")
	add(1, g.special, "GEOMETRY")
	add(2, g.special, "JSON")
	g.Shuffle(len(columns), func(i, j int) { columns[i], columns[j] = columns[j], columns[i] })
	return columns
}

type goMySQLRow struct {
	event  *replication.RowsEvent
	values []any
}

// parseWithGoMySQL returns the rows in the server's binlog file from a position to its end.
func parseWithGoMySQL(t *testing.T, w session, server string, from source.Position) (all []goMySQLRow) {
	t.Helper()
	parser := replication.NewBinlogParser() // without checksums: it rejects the format description of a file that is still open
	parser.SetFlavor(server)
	parser.SetTimestampStringLocation(time.UTC)
	parser.SetRenderJSONAsMySQLText(true)
	var collect func(*replication.BinlogEvent)
	collect = func(e *replication.BinlogEvent) {
		switch e := e.Event.(type) {
		case *replication.TransactionPayloadEvent:
			for _, inner := range e.Events {
				collect(inner)
			}
		case *replication.RowsEvent:
			for _, values := range e.Rows {
				all = append(all, goMySQLRow{e, values})
			}
		}
	}
	offset, err := strconv.ParseInt(field(t, from, "pos"), 10, 64)
	if err == nil {
		err = parser.ParseFile(filepath.Join(w.value(t, "SELECT @@datadir"), field(t, from, "file")), offset, func(e *replication.BinlogEvent) error {
			collect(e)
			return nil
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// normalize converts the source's text and go-mysql's value of column c to a common form. Each case names a difference
// in representation; any other value must be the same text in both.
func normalize(t *testing.T, declared, our string, their any, table *replication.TableMapEvent, c int) (got, want any) {
	name, attributes, _ := strings.Cut(declared, "(")
	digits, _, _ := strings.Cut(attributes, ")")
	size, _ := strconv.Atoi(digits)
	if b, ok := their.([]byte); ok {
		their = string(b)
	}
	switch name {
	case "FLOAT": // the server prints six digits
		return parseFloat(t, our), parseFloat(t, strconv.FormatFloat(float64(their.(float32)), 'e', 5, 64))
	case "DOUBLE": // the notation differs
		return parseFloat(t, our), their
	case "YEAR": // a number in go-mysql
		return our, fmt.Sprintf("%04d", their)
	case "TIME": // go-mysql omits a zero fraction
		if size > 0 && !strings.Contains(their.(string), ".") {
			return our, their.(string) + "." + strings.Repeat("0", size)
		}
	case "TIMESTAMP": // go-mysql mistakes the first second of 1970, which MariaDB can store, for the zero date
		if fraction, ok := strings.CutPrefix(their.(string), "0000-00-00 00:00:00."); ok && strings.Trim(fraction, "0") != "" {
			return our, "1970-01-01 00:00:00." + fraction
		}
	case "BINARY": // go-mysql does not restore trailing zero bytes
		return our, their.(string) + strings.Repeat("\x00", size-len(their.(string)))
	case "BIT": // a number in go-mysql
		return our, string(binary.BigEndian.AppendUint64(nil, uint64(their.(int64)))[8-(size+7)/8:])
	case "ENUM": // the label's number in go-mysql, where 0 is the empty string
		return our, append([]string{""}, table.EnumStrValueMap()[c]...)[their.(int64)]
	case "SET": // a bit mask in go-mysql
		var labels []string
		for i, label := range table.SetStrValueMap()[c] {
			if uint64(their.(int64))>>i&1 != 0 {
				labels = append(labels, label)
			}
		}
		return our, strings.Join(labels, ",")
	case "JSON": // spacing, escapes and the notation of doubles differ
		got, want := parseJSON(t, our), parseJSON(t, their.(string))
		for i := range min(len(got), len(want)) {
			a, _ := got[i].(json.Number)
			b, _ := want[i].(json.Number)
			if a != "" && b != "" && strings.Contains(string(a+b), "e") { // integers and decimals stay exact
				got[i], want[i] = parseFloat(t, string(a)), parseFloat(t, string(b))
			}
		}
		return got, want
	}
	return our, fmt.Sprint(their)
}

func parseFloat(t *testing.T, text string) float64 {
	f, err := strconv.ParseFloat(text, 64)
	if err != nil {
		t.Error(err)
	}
	return f
}

// parseJSON returns a document's tokens in order, with numbers as text.
func parseJSON(t *testing.T, text string) (tokens []any) {
	if !json.Valid([]byte(text)) {
		t.Errorf("invalid JSON: %.300s", text)
	}
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	for {
		token, err := decoder.Token()
		if err != nil {
			return tokens
		}
		tokens = append(tokens, token)
	}
}
