package sqltext

// InsertTarget returns the table that an INSERT, REPLACE, LOAD or CREATE TABLE … SELECT inserts into.
func InsertTarget(text, schema string) (TableName, bool) {
	l := &Lexer{text}
	switch t := l.Verb(); {
	case t.IsAny("INSERT", "REPLACE"):
		return l.TableName(schema, "LOW_PRIORITY", "DELAYED", "HIGH_PRIORITY", "IGNORE", "INTO"), true
	case t.Is("LOAD"):
		for ; t != (Token{}); t = l.Next() {
			if t.Is("INTO") && l.Next().Is("TABLE") {
				return l.TableName(schema), true
			}
		}
	case t.Is("CREATE"):
		return l.createSelectTarget(schema)
	}
	return TableName{}, false
}

// DMLTarget returns the table that a statement inserts into, updates or deletes from, if it starts with a single one.
func DMLTarget(text, schema string) (TableName, bool) {
	l := &Lexer{text}
	if !l.Verb().IsAny("UPDATE", "DELETE") {
		return InsertTarget(text, schema)
	}
	name := l.TableName(schema, "LOW_PRIORITY", "QUICK", "IGNORE", "FROM")
	after := l.Next()
	return name, name.Name != "" && !after.IsAny(",", ".", "FROM", "JOIN", "USING")
}

// createSelectTarget parses the rest of CREATE TABLE name … SELECT. MySQL also accepts TABLE and VALUES ROW for
// SELECT. In row format the server logs it without the query.
func (l *Lexer) createSelectTarget(schema string) (TableName, bool) {
	t := l.Next()
	for t.IsAny("OR", "REPLACE", "TEMPORARY") {
		t = l.Next()
	}
	if !t.Is("TABLE") {
		return TableName{}, false
	}
	name := l.TableName(schema, "IF", "NOT", "EXISTS")
	for t = l.Next(); t != (Token{}); t = l.Next() {
		if rest := *l; t.IsAny("SELECT", "TABLE") || (t.Is("VALUES") && rest.Next().Is("ROW")) {
			return name, true
		}
	}
	return TableName{}, false
}
