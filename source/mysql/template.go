package mysql

import (
	"errors"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/outboxd/outboxd/fault"
)

// When the definition that unread rows were written with is gone, the operator can supply it as an empty
// template table. The template's name is derived from the cause, so it does not apply to a later change.

// fromTemplate describes the table with its template if one exists. Otherwise it returns an unreadable table,
// whose error is cause with instructions.
func (d *Decoder) fromTemplate(o *outbox, m *TableMap, cause *fault.Error) (*Table, error) {
	if d.catalog == nil {
		return nil, cause
	}
	name := TableName{o.configured().Schema, fmt.Sprintf("outboxd_columns_%08x", crc32.ChecksumIEEE(fmt.Append(nil, cause.Found, m.types, m.meta)))}
	step := fmt.Sprintf("Create an empty template: CREATE TABLE %s LIKE %s; GRANT SELECT ON %[1]s TO %[3]s; If the columns have changed, alter", name, o.configured(), d.server.quotedAccount())
	definitions, err := d.describe(name, time.Time{})
	if err == nil {
		var t *Table
		if t, err = d.shapeWith(m, definitions, false); !errors.As(err, new(MismatchError)) {
			return t, err
		}
		step = fmt.Sprintf("The template %s does not match: %v. Alter", name, err)
	} else if fault.As(err) == nil {
		return nil, err
	}
	f := *cause
	f.Fix = "Nothing is lost. " + step + " the template, with outboxd stopped, to have the columns that the rows were written with, in the same order. " +
		"Restart outboxd, and drop the template when it has caught up. " + f.Fix
	return &Table{Table: m.SourceTable(nil, nil), id: m.ID, unreadable: &f}, nil
}
