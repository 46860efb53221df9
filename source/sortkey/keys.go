package sortkey

import "sync"

// Keys remembers, for each table, the sort key by which a source last listed its rows. It is safe for concurrent use.
// The zero value is empty.
type Keys struct {
	mu     sync.Mutex
	tables map[string]Key
}

// Set stores a table's key. A source calls it before it passes on a row that the key describes.
func (k *Keys) Set(table string, key Key) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.tables == nil {
		k.tables = map[string]Key{}
	}
	k.tables[table] = key
}

// Get returns the key of a table, which is named as by source.Table.String.
func (k *Keys) Get(table string) Key {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.tables[table]
}
