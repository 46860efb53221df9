package debezium

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/config"
)

const (
	kafkaSMT = "org.apache.kafka.connect.transforms."
	literal  = "transforms.add.value.literal"
)

func inserting(header, value string) options {
	return options{"transforms": "outbox,add", "transforms.add.type": kafkaSMT + "InsertHeader", "transforms.add.header": header, literal: value}
}

func TestImportsInsertHeader(t *testing.T) {
	t.Parallel()
	const variable = "OUTBOXD_COLUMN_PLACEMENT"
	shop := inserting("source", "shop")
	dropping := func(chain, header string) options {
		return options{"transforms": chain, "transforms.drop.type": kafkaSMT + "DropHeaders", "transforms.drop.headers": header}
	}
	placed := options{smt + placementOption: "type:header:source"}
	imported := []string{variable + "=source:header=shop"}
	runAll(t, map[string]conversion{
		"after the router":  {options: shop, want: imported},
		"before the router": {options: shop.with(options{"transforms": "add,outbox"}), want: imported},
		"beside a column":   {options: shop.with(options{smt + placementOption: "type:header"}), want: []string{variable + "=type:header,source:header=shop"}},
		"dropped later":     {options: shop.with(dropping("outbox,add,drop", "source")), want: []string{"-" + variable}},
		"replacing another": {options: shop.with(placed).with(dropping("outbox,drop,add", "source")), want: imported},
		"replacing the id": {options: inserting("id", "x").with(dropping("outbox,drop,add", "id")),
			want: []string{variable + "=id:header=x", "OUTBOXD_HEADERS=debezium-context"}},
		"for one table": {options: shop.with(options{"table.include.list": "public.a,public.b", "transforms.add.predicate": "isA", "transforms": "add,outbox",
			"predicates": "isA", "predicates.isA.type": kafkaSMT + "predicates.TopicNameMatches", "predicates.isA.pattern": `.*\.a`}),
			want: []string{"OUTBOXD_TABLE_A_1_COLUMN_PLACEMENT=source:header=shop", "-OUTBOXD_TABLE_B_2_COLUMN_PLACEMENT", "-" + variable}},

		"a column's header": {options: shop.with(placed), refuses: reasons{"transforms.add.header": "each header once"}},
		"the id":            {options: inserting("id", "x"), refuses: reasons{"transforms.add.header": "each header once"}},
		"a colon":           {options: inserting("a:b", "x"), refuses: reasons{"transforms.add.header": "cannot name"}},
		"no name":           {options: inserting("", "x"), refuses: reasons{"transforms.add.header": "cannot name"}},
		"no value":          {options: shop.with(options{literal: nil}), refuses: reasons{literal: "is not set"}},
		"a placeholder": {options: inserting("stage", "${env:STAGE}"), refuses: reasons{literal: "env:STAGE"},
			want: []string{"-" + variable, "OUTBOXD_UNRESOLVED_COLUMN_PLACEMENT='stage:header=${env:STAGE}'"}},
	})
}

// The groups are the results of Kafka 3.9 and 4.4.
func TestImportsOnlyLiteralsThatAreSentAsWritten(t *testing.T) {
	t.Parallel()
	texts := []string{"", "order service", "1.2.3", "v1", "1-shop", "3f2a", "1 2", "TRUE", "nullable", "true,x", "a,b", "http://x/y?z=1", `"q"`, `it's a\b`, "5%", "$x", "é😀"}
	typed := []string{"1", "-5", "0", "99999999999", "1.5", "true"} // JsonConverter writes these without quotes
	changed := []string{"007", "+5", "1.0", "1.50", "1e3", "5.", "1,2", "1:2", "١٢", "null", "[1, 2]", `{"a": 1}`, "2020-01-01", "12:00:00.000Z", "2020-01-01T00:00:00.000Z"}
	json := options{"header.converter": "JsonConverter"}
	refused := reasons{literal: "h:header=VALUE"}

	imports := func(value string, more options) {
		file := conversion{worker: plainWorker, options: inserting("h", value).with(more).with(options{"database.password": "p"})}.run(t).EnvFile()
		c, warnings, err := config.Load(strings.Split(file, "\n")) // no reader needs quotes
		require.NoError(t, value, err)
		require.Equal(t, value+": placements", len(c.Placement), 1)
		got, _ := c.Placement[0].Constant()
		expect.Equal(t, "constant", got, value)
		expect.Equal(t, value+": warnings", len(warnings), 0)
	}
	for _, value := range texts {
		imports(value, nil)
		imports(value, json)
	}
	for _, value := range typed {
		imports(value, nil)
		conversion{options: inserting("h", value).with(json), refuses: refused}.run(t)
	}
	for _, value := range changed {
		conversion{options: inserting("h", value), refuses: refused}.run(t)
	}
}
