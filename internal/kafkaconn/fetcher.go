package kafkaconn

import (
	"errors"
	"reflect"

	"github.com/IBM/sarama"
)

// BehindEmpty gives the end of the last batch in an answer without records.
// Compaction leaves such batches behind: they keep their producer's sequence
// number. sarama drops them, and keeps to itself how far they reached; without that the
// next offset to ask for would be anybody's guess. none is true when there was
// no batch at all.
func BehindEmpty(block *sarama.FetchResponseBlock) (next int64, none bool, err error) {
	field := reflect.ValueOf(block).Elem().FieldByName("recordsNextOffset")
	switch {
	case !field.IsValid() || field.Type() != reflect.TypeFor[*int64]():
		return 0, false, errors.New("this version of sarama does not tell how far an answer without records reaches")
	case !field.IsNil():
		return field.Elem().Int(), false, nil
	case block.Partial:
		return 0, false, errors.New("the answer is cut off in its first batch")
	}
	return 0, true, nil
}
