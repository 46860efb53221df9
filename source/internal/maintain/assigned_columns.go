package maintain

// AssignedColumns returns the unquoted columns of a SET clause, for a table whose definition cannot be read. It returns
// none if the clause is empty or malformed.
func (d Dialect) AssignedColumns(sql string) (columns []string) {
	items, err := d.splitAssignment(sql)
	if err != nil {
		return nil
	}
	for _, it := range items {
		columns = append(columns, it.column)
	}
	return columns
}
