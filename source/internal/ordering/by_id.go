package ordering

// SortsByID reports whether o, an order of t, is simply that of the table's integer key, and id is that column.
func (t TableInfo) SortsByID(o Order, id string) bool {
	key, ok := t.IntegerKey()
	return ok && key.Name == id && !o.Custom && len(o.By) > 0 && o.By[0] == key.Expr
}
