package sqltext

import (
	"slices"
	"strings"
)

// Column is what decoding needs to know about a column.
type Column struct {
	Name    string
	Type    string // like COLUMN_TYPE in information_schema, but the length of a string may be missing
	Charset string // "binary" if the type has none
}

// typeSynonyms maps the other names of types to those in information_schema, and to the character set that they imply.
// Longer names precede their prefixes.
var typeSynonyms = []struct{ words, name, charset string }{
	{"national character varying", "varchar", "utf8mb3"},
	{"national char varying", "varchar", "utf8mb3"},
	{"national varchar", "varchar", "utf8mb3"},
	{"national character", "char", "utf8mb3"},
	{"national char", "char", "utf8mb3"},
	{"nchar varying", "varchar", "utf8mb3"},
	{"nchar varchar", "varchar", "utf8mb3"},
	{"nvarchar", "varchar", "utf8mb3"},
	{"nchar", "char", "utf8mb3"},
	{"character varying", "varchar", ""},
	{"char varying", "varchar", ""},
	{"character", "char", ""},

	{"long varbinary", "mediumblob", ""},
	{"long varchar", "mediumtext", ""},
	{"long char varying", "mediumtext", ""},
	{"long", "mediumtext", ""},

	{"bool", "tinyint", ""},
	{"boolean", "tinyint", ""},
	{"integer", "int", ""},
	{"middleint", "mediumint", ""},
	{"int1", "tinyint", ""},
	{"int2", "smallint", ""},
	{"int3", "mediumint", ""},
	{"int4", "int", ""},
	{"int8", "bigint", ""},

	{"dec", "decimal", ""},
	{"numeric", "decimal", ""},
	{"fixed", "decimal", ""},
	{"double precision", "double", ""},
	{"real", "double", ""},
	{"float4", "float", ""},
	{"float8", "double", ""},
}

var (
	textTypes  = strings.Fields("char varchar tinytext text mediumtext longtext enum set")
	otherTypes = strings.Fields(`tinyint smallint mediumint int bigint decimal float double bit
		year date time datetime timestamp
		binary varbinary tinyblob blob mediumblob longblob json vector uuid inet4 inet6
		geometry point linestring polygon multipoint multilinestring multipolygon geomcollection geometrycollection`)
	// displayWidths are the lengths to which ZEROFILL pads by default.
	displayWidths = map[string]string{"tinyint": "3", "smallint": "5", "mediumint": "8", "int": "10", "bigint": "20"}
)

// columnType consumes a type with its sign and character set, and spells it as information_schema would. The column's
// Charset is "" if it takes the table's default. ok is false if the type is not understood.
func (c *clause) columnType(mariaDB bool) (column Column, ok bool) {
	if c.accept("SERIAL") {
		return Column{Type: "bigint unsigned", Charset: "binary"}, true
	}

	name, charset := c.typeName()
	if name == "json" && mariaDB { // there it is only an alias
		name = "longtext"
		charset = "utf8mb4"
	}
	isText := slices.Contains(textTypes, name)
	if !isText {
		charset = "binary"
	}
	ok = isText || slices.Contains(otherTypes, name)

	arguments := ""
	if c.peek(0).Is("(") {
		var plain bool
		arguments, plain = typeArguments(c.next().inner, name == "enum" || name == "set")
		ok = ok && plain
	}

	attributes := typeAttributes{charset: charset}
	c.readAttributes(&attributes)
	if arguments == "" && attributes.zerofill {
		arguments = displayWidths[name]
	}

	if arguments != "" {
		name += "(" + arguments + ")"
	}
	if attributes.unsigned {
		name += " unsigned"
	}
	if attributes.zerofill {
		name += " zerofill"
	}
	return Column{Type: name, Charset: attributes.charset}, ok
}

// typeAttributes are what may follow the name and the arguments of a type.
type typeAttributes struct {
	charset  string
	unsigned bool
	zerofill bool
}

// readAttributes consumes the attributes of a type, and applies them to a.
func (c *clause) readAttributes(a *typeAttributes) {
	for {
		if charset, found := c.acceptCharset(); found {
			a.charset = charset
			continue
		}

		word := c.peek(0)
		switch {
		case word.Is("ASCII"):
			a.charset = "latin1"
		case word.Is("UNICODE"):
			a.charset = "ucs2"
		case word.Is("BYTE"):
			a.charset = "binary"
		case word.Is("UNSIGNED"):
			a.unsigned = true
		case word.Is("ZEROFILL"):
			a.unsigned = true
			a.zerofill = true
		case c.startsWith("COMPRESSED", "="): // and a method, which is consumed below
			c.next()
			c.next()
		case word.IsAny("SIGNED", "BINARY", "COMPRESSED"): // these change neither the type nor the character set
		default:
			return
		}
		c.next()
	}
}

// typeName consumes the name of a type. It also returns the character set that the name implies, if any.
func (c *clause) typeName() (name, charset string) {
	for _, s := range typeSynonyms {
		if c.acceptPhrase(s.words) {
			return s.name, s.charset
		}
	}
	return strings.ToLower(c.next().Text), ""
}

var labelEscaper = strings.NewReplacer(`'`, `''`, `\`, `\\`)

// typeArguments normalizes the text in the parentheses after a type's name. labels is set for ENUM and SET, whose
// arguments are strings rather than numbers. ok is false for a label that is not a plain string, such as x'41'.
func typeArguments(text string, labels bool) (arguments string, ok bool) {
	var list []string
	l := Lexer{text}
	for terms := l.nextClause(); len(terms) > 0; terms = l.nextClause() {
		if len(terms) > 1 || terms[0].quoted != labels {
			return "", false
		}
		argument := terms[0].Text
		if labels {
			argument = "'" + labelEscaper.Replace(strings.TrimRight(argument, " ")) + "'"
		}
		list = append(list, argument)
	}
	return strings.Join(list, ","), true
}
