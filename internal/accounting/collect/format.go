package collect

import (
	"cmp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// recordFormat describes a table's records well enough to compare them with its rows.
type recordFormat struct {
	settings *config.Event // as config.Config.EventOf returns them

	id          compare.ID // location of the event id
	position    compare.ID // location of the log position
	timeField   string     // JSON member with the commit time, or ""; not compared, because a row may lack that time
	needsSchema bool       // the value is in the Schema Registry's wire format
	columnTime  bool       // the record timestamp comes from a column
	idErr       error      // set if the id cannot be located
}

// formatOf returns the format of a table's records.
func (c *Collector) formatOf(t *source.Table) *recordFormat {
	event, _ := c.cfg.EventOf(t.Schema, t.Name)
	return c.formats[slices.IndexFunc(c.formats, func(f *recordFormat) bool { return f.settings == event })]
}

// CheckIDLocation fails if no table's records have an id that can be located.
func (c *Collector) CheckIDLocation() error {
	if slices.ContainsFunc(c.formats, func(f *recordFormat) bool { return f.idErr == nil }) {
		return nil
	}
	return c.formats[0].idErr
}

// newRecordFormat returns the format of the records that e configures. where is the value of --id, which says where a
// record has its id: header:NAME, json:$.path, or "" for where outboxd puts it. If the id cannot be located, the error
// is kept in the format's idErr, since it matters only if the table has a row.
func newRecordFormat(e *config.Event, where string) *recordFormat {
	f := &recordFormat{
		settings:    e,
		position:    compare.Header(cmp.Or(e.HeaderAlias("position"), "position")),
		needsSchema: e.UsesRegistry(),
		columnTime:  e.Columns.Timestamp != "",
	}
	switch e.PayloadFormat {
	case "envelope":
		f.timeField = "occurredAt"
	case "cloudevents-json":
		f.timeField = "time"
	}
	f.id, f.idErr = locateID(*e, where)
	return f
}

// locateID parses where, which is as for newRecordFormat.
func locateID(e config.Event, where string) (compare.ID, error) {
	where = cmp.Or(where, e.IDLocation())
	if where == "" {
		const fix = "Specify where records carry the id: --id header:NAME or --id json:$.path. If they carry none, nothing shows which are missing, but `outboxd replay` can publish rows again."
		return compare.ID{}, fault.Config(fault.CodeConfig, fix, nil, "OUTBOXD_HEADERS has no id header, so rows cannot be matched to records")
	}
	id, err := compare.ParseID(where)
	if err != nil {
		return compare.ID{}, fault.Config(fault.CodeConfig, "Use header:NAME or json:$.path.", nil, "--id %s %v", where, err)
	}
	if e.PayloadFormat == "avro" && strings.HasPrefix(where, "json:") {
		return compare.ID{}, fault.Config(fault.CodeConfig, "Use --id header:NAME.", nil, "--id %s cannot be read from an Avro value", where)
	}
	return id, nil
}

// headerOf returns the equivalent of kafkaconn.Record.Header for a message.
func headerOf(m *sink.Message) func(string) ([]byte, bool) {
	return func(name string) ([]byte, bool) {
		for _, h := range m.Headers {
			if h.Name == name {
				return h.Value, true
			}
		}
		return nil, false
	}
}
