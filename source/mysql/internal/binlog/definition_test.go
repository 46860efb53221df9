package binlog

import (
	"strings"
	"testing"
)

func TestColumnMatchesDefinition(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		column Column
		d      ColumnDefinition
		fits   bool
	}{
		"decimal":             {Column{Type: TypeNewDecimal, meta: 10, scale: 2}, ColumnDefinition{DataType: "decimal", Precision: 10, Scale: 2}, true},
		"decimal, other":      {Column{Type: TypeNewDecimal, meta: 10, scale: 2}, ColumnDefinition{DataType: "decimal", Precision: 12, Scale: 2}, false},
		"datetime":            {Column{Type: TypeDatetime2, meta: 3}, ColumnDefinition{DataType: "datetime", Fraction: 3}, true},
		"datetime, other":     {Column{Type: TypeDatetime2, meta: 3}, ColumnDefinition{DataType: "datetime", Fraction: 6}, false},
		"time as timestamp":   {Column{Type: TypeTime2}, ColumnDefinition{DataType: "timestamp"}, false},
		"text":                {Column{Type: TypeBlob, meta: 2}, ColumnDefinition{DataType: "text"}, true},
		"text as longtext":    {Column{Type: TypeBlob, meta: 2}, ColumnDefinition{DataType: "longtext"}, false},
		"mediumblob":          {Column{Type: TypeBlob, meta: 3}, ColumnDefinition{DataType: "mediumblob"}, true},
		"tinytext":            {Column{Type: TypeBlob, meta: 1}, ColumnDefinition{DataType: "tinytext"}, true},
		"varchar as char":     {Column{Type: TypeVarchar, meta: 80}, ColumnDefinition{DataType: "char", Octets: 80}, false},
		"point":               {Column{Type: TypeGeometry, meta: 4}, ColumnDefinition{DataType: "point"}, true},
		"small enum":          {Column{Type: TypeEnum, meta: 1, labels: []string{"a"}}, ColumnDefinition{DataType: "enum"}, true},
		"large enum as small": {Column{Type: TypeEnum, meta: 2, labels: []string{"a"}}, ColumnDefinition{DataType: "enum"}, false},
		"set":                 {Column{Type: TypeSet, meta: 1, labels: make([]string, 8)}, ColumnDefinition{DataType: "set"}, true},
		"set, more":           {Column{Type: TypeSet, meta: 1, labels: make([]string, 9)}, ColumnDefinition{DataType: "set"}, false},
		"uuid":                {Column{Type: TypeString, meta: 16}, ColumnDefinition{DataType: "uuid"}, true},
		"compressed":          {Column{Type: TypeVarcharCompressed, meta: 81}, ColumnDefinition{DataType: "varchar", ColumnType: "varchar(20) /*M!100301 COMPRESSED*/"}, true},
		"compressed, not":     {Column{Type: TypeVarchar, meta: 80}, ColumnDefinition{DataType: "varchar", ColumnType: "varchar(20) /*M!100301 COMPRESSED*/"}, false},
	} {
		if got := c.column.matches(c.d); got != c.fits {
			t.Errorf("%s: %t", name, got)
		}
	}
}

func TestParseLabels(t *testing.T) {
	t.Parallel()
	got := parseLabels(`enum('a','it''s','','b,c','x\\y','\n\r\0','"','日')`)
	equal(t, "labels", strings.Join(got, "|"), "a|it's||b,c|x\\y|\n\r\x00|\"|日")
}
