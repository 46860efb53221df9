package transform

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// Place is the part of a record that an additional column goes to.
type Place string

// The placements of OUTBOXD_COLUMN_PLACEMENT.
const (
	PlaceHeader    Place = "header"
	PlaceEnvelope  Place = "envelope"  // a field of the value, in formats whose value is a JSON object
	PlacePartition Place = "partition" // the record's partition, overriding the key's
)

// Placement adds a column to the record, as Debezium's table.fields.additional.placement does. For example, the entry
// tenant_id:header:tenant in OUTBOXD_COLUMN_PLACEMENT puts the column tenant_id in the header "tenant".
type Placement struct {
	Column string // a column's name, or a field that is derived from one, such as body:$.type
	Place  Place
	Alias  string // header key or field name; "": the name of the column or JSON member
}

// outputName returns the name under which the column appears in the record.
func (p Placement) outputName() string {
	f, err := parseField(p.Column)
	if err != nil {
		return cmp.Or(p.Alias, p.Column)
	}
	return cmp.Or(p.Alias, f.memberName(), f.column)
}

// checkPlacement validates list for the payload format f, as far as that is possible without a table.
func checkPlacement(list []Placement, f Format) error {
	partition := false
	for _, p := range list {
		switch p.Place {
		case PlaceHeader:
		case PlaceEnvelope:
			if !f.hasEnvelope() {
				return fmt.Errorf("column %q is placed in the envelope, but format %s has no envelope", p.Column, f)
			}
			if f == FormatCloudEventsJSON && !isExtensionName(p.outputName()) {
				return fmt.Errorf("%q is not a valid CloudEvents attribute name: use an alias of 1 to 20 of a-z and 0-9", p.outputName())
			}
		case PlacePartition:
			if partition {
				return errors.New("two columns are placed as the partition")
			}
			partition = true
		default:
			return fmt.Errorf("unknown placement %q: use header, envelope or partition", p.Place)
		}
	}
	return nil
}

// isExtensionName reports whether name is valid for a CloudEvents extension attribute.
func isExtensionName(name string) bool {
	for i := range len(name) {
		if c := name[i]; !isLower(c) && !isDigit(c) {
			return false
		}
	}
	return len(name) > 0 && len(name) <= 20
}

// bindPlacement adds the placed headers and the partition to the plan, and returns the columns that go in the envelope.
func (p *plan) bindPlacement(errs *problems) (envelope []member) {
	for _, placement := range p.rules.cfg.Placement {
		if p.stored.Column(placement.Column) >= 0 {
			// The name may contain : or |. The alias keeps outputName from taking those for the steps of a field.
			placement.Alias = cmp.Or(placement.Alias, placement.Column)
		} else if !p.checkPlacedField(placement, errs) {
			continue
		}
		column := p.find(p.rules.compositeRole(string(placement.Place), "COLUMN_PLACEMENT", placement.Column), errs)
		if column < 0 {
			continue
		}

		switch placement.Place {
		case PlaceHeader:
			p.addHeader(boundHeader{name: placement.outputName(), column: column}, "COLUMN_PLACEMENT", errs)
		case PlaceEnvelope:
			envelope = append(envelope, member{name: placement.outputName(), column: column})
		case PlacePartition:
			if p.table.Columns[column].Kind != source.Number {
				found := fmt.Sprintf("partition column %q of table %s is %s, not an integer", placement.Column, p.name, p.table.Columns[column].Type)
				fix := fault.Do("Use an integer column for the partition in %s.", p.variable("COLUMN_PLACEMENT"))
				errs.add(found, fix)
			}
			p.partition = column
		}
	}
	return envelope
}

// checkPlacedField reports whether the table has the column that placement reads. If not, it adds a problem to errs,
// unless IgnoreMissing is set.
func (p *plan) checkPlacedField(placement Placement, errs *problems) bool {
	f, _ := parseField(placement.Column) // plan.find reports a syntax error
	if p.hasPlacedColumn(f) {
		return true
	}
	if !p.rules.cfg.IgnoreMissing {
		found := fmt.Sprintf("table %s has no column %q, which is placed as %s",
			p.name, f.column, placement.Place)
		fix := fault.Do("Correct %s, or set %s to ignore.", p.variable("COLUMN_PLACEMENT"), p.variable("ON_MISSING_COLUMN"))
		errs.add(found, p.columnsDetail(), fix)
	}
	return false
}

func (p *plan) hasPlacedColumn(f field) bool {
	switch {
	case f.column == "", f.column == payloadAlias && f.selectsMember(): // the payload, whatever its column is called
		return true
	case p.stored.Column(f.column) >= 0:
		return true
	case p.rules.cfg.IgnoreMissing:
		// A similar name, which is accepted below, does not count here. A running connector may have been ignoring the
		// placement, and its records must not suddenly gain a column.
		return false
	}
	return len(columnsNamed(p.stored, []string{f.column}, similarNames)) > 0
}

// pinPartition sets m's partition from the row. If the column is NULL, the key selects the partition.
func (p *plan) pinPartition(m *sink.Message, row *source.Row) error {
	v := &row.Values[p.partition]
	if v.State != source.Present {
		return nil
	}
	n, err := strconv.ParseInt(string(v.Data), 10, 32)
	if err != nil || n < 0 {
		detail := fmt.Sprintf("partition column %q holds %s, which is not a valid partition number",
			p.columnName(p.partition), p.quoteValue(row, p.partition, 20))
		fix := fault.Do("Remove the column from %s.", p.variable("COLUMN_PLACEMENT"))
		return p.reject(row, ReasonBadPartition, detail, fix)
	}
	m.Pinned = true
	m.Partition = int32(n)
	return nil
}
