package main

import (
	"fmt"
	"slices"
)

// sabotage corrupts the consumed records, to show that the demo detects errors.
func sabotage(kind string, records []record, want expectation) ([]record, error) {
	records = slices.Clone(records)
	if kind == "" || len(records) == 0 {
		return records, nil
	}
	first := &records[0]
	switch kind {
	case "drop": // every copy, or a duplicate would hide the loss
		return slices.DeleteFunc(records, func(r record) bool { return r.ID == records[len(records)-1].ID }), nil
	case "swap":
		for i := range records {
			if i > 0 && records[i].Key == first.Key {
				records[0], records[i] = records[i], records[0]
				return records, nil
			}
		}
	case "alter":
		first.Value += " "
	case "repeat":
		records = append(records, *first)
	case "invent":
		phantom := *first
		phantom.ID = want.rolledBack[0]
		records = append(records, phantom)
	default:
		return nil, fmt.Errorf("unknown -sabotage %q", kind)
	}
	return records, nil
}
