package sqltext

// InsertTarget gives the table that a statement puts rows into: INSERT, REPLACE, LOAD, and CREATE TABLE … SELECT.
func InsertTarget(text, schema string) (TableName, bool) {
	l := &Lexer{text}
	switch t := l.Verb(); {
	case t.IsAny("INSERT", "REPLACE"):
		for t = l.Next(); t.IsAny("LOW_PRIORITY", "DELAYED", "HIGH_PRIORITY", "IGNORE", "INTO"); {
			t = l.Next()
		}
		return l.TableName(t, schema), true
	case t.Is("LOAD"):
		for ; t != (Token{}); t = l.Next() {
			if t.Is("INTO") && l.Next().Is("TABLE") {
				return l.TableName(l.Next(), schema), true
			}
		}
	case t.Is("CREATE"):
		return l.createSelectTarget(schema)
	}
	return TableName{}, false
}

// DMLTarget gives the table that a statement inserts into, updates or deletes
// from, where it names one alone at its beginning.
func DMLTarget(text, schema string) (TableName, bool) {
	l := &Lexer{text}
	t := l.Verb()
	if !t.IsAny("UPDATE", "DELETE") {
		return InsertTarget(text, schema)
	}
	for t = l.Next(); t.IsAny("LOW_PRIORITY", "QUICK", "IGNORE", "FROM"); {
		t = l.Next()
	}
	name := l.TableName(t, schema)
	after := l.Next()
	return name, name.Name != "" && !after.IsAny(",", ".", "FROM", "JOIN", "USING")
}

// createSelectTarget reads CREATE TABLE name … SELECT. Where rows are logged, its text is without the SELECT.
func (l *Lexer) createSelectTarget(schema string) (TableName, bool) {
	t := l.Next()
	for t.IsAny("OR", "REPLACE", "TEMPORARY") {
		t = l.Next()
	}
	if !t.Is("TABLE") {
		return TableName{}, false
	}
	for t = l.Next(); t.IsAny("IF", "NOT", "EXISTS"); {
		t = l.Next()
	}
	name := l.TableName(t, schema)
	for ; t != (Token{}); t = l.Next() {
		if t.Is("SELECT") {
			return name, true
		}
	}
	return TableName{}, false
}
