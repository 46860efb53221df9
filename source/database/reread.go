package database

// UnindexedError is the error of a Reread of a table in which no index begins with the id.
type UnindexedError struct {
	CreateIndex string // the SQL statement that adds one
}

func (e *UnindexedError) Error() string { return "no index begins with the id" }
