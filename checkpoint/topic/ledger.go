package topic

import (
	"errors"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
)

// maxInlineLedger is the length of the longest ledger that is stored inside the checkpoint record, which is written
// many times a second. A longer one has a record of its own, and the checkpoint record then has only its checksum. A
// ledger record that the checkpoint does not refer to is ignored.
const maxInlineLedger = 4 << 10

// separateLedger returns the ledger of c if it needs its own record, and otherwise "".
func separateLedger(c *checkpoint.Checkpoint) string {
	if c == nil || len(c.Ledger) <= maxInlineLedger {
		return ""
	}
	return c.Ledger
}

// ledgerRecord is what a Store knows about the topic's ledger record.
type ledgerRecord struct {
	text    string // the ledger last loaded or saved; a load that wants the same one need not search the topic
	current bool   // the stored checkpoint refers to the record
	inDoubt bool   // a save that changed the record may or may not have been written
}

// recordSaved notes that c, which may be nil, is the stored checkpoint.
func (l *ledgerRecord) recordSaved(c *checkpoint.Checkpoint) {
	text := separateLedger(c)
	*l = ledgerRecord{text: text, current: text != ""}
}

// ledgerChange returns the record, if any, that must be written atomically with the checkpoint record of c.
func (s *Store) ledgerChange(c *checkpoint.Checkpoint) []Record {
	if c == nil {
		return nil
	}
	known := &s.ledger
	text := separateLedger(c)
	if text == "" {
		if known.current || known.inDoubt { // the topic may hold a record that is no longer needed: send a tombstone
			return []Record{{Key: []byte(key(c.Name, kindLedger))}}
		}
		return nil
	}

	if known.current && !known.inDoubt && known.text == text {
		return nil
	}
	k, v := encodeLedger(*c)
	return []Record{{Key: k, Value: v}}
}

// loadLedger sets the ledger of c to the one with that checksum, if the checkpoint record did not include it.
//
// A missing record does not make the position unusable, so c then has no ledger and no row counts as delivered.
func (s *Store) loadLedger(ses *session, c *checkpoint.Checkpoint, checksum string) error {
	if c.Ledger != "" || checksum == "" {
		return nil
	}
	if checkpoint.LedgerChecksum(s.ledger.text) != checksum {
		k := key(s.cfg.Name, kindLedger)
		found, err := findKey(ses, k, "", s.end)
		if err != nil {
			return err
		}
		text, damage := decodeLedger(found.value(k), checksum)
		if damage != nil {
			return s.confirmLedgerLost(ses, found, damage)
		}
		s.ledger.text = text
	}
	c.Ledger = s.ledger.text
	s.ledger.current = true
	return nil
}

// decodeLedger returns the ledger in the value of a ledger record, which must have the given checksum.
func decodeLedger(value []byte, checksum string) (string, error) {
	if value == nil {
		return "", errors.New("the topic has no such record")
	}
	v, err := decode(kindLedger, value)
	if err != nil {
		return "", err
	}
	if err := checkpoint.VerifyLedger(v.Ledger, checksum); err != nil {
		return "", err
	}
	return v.Ledger, nil
}

// confirmLedgerLost returns a temporary error if the scan may have missed the ledger record. Otherwise it logs the
// loss and returns nil.
func (s *Store) confirmLedgerLost(ses *session, found *scan, cause error) error {
	// A broker may have answered a fetch with nothing although it has records.
	if err := confirmNotWithheld(ses, found); err != nil {
		return err
	}

	// If another instance saved a ledger during the scan, compaction may have removed the one that was wanted.
	newEnd, err := ses.offset(sarama.OffsetNewest)
	if err != nil {
		return err
	}
	k := key(s.cfg.Name, kindLedger)
	late := newScan(ses.fetcher(newEnd), k)
	if err := late.readWindow(s.end, newEnd); err != nil {
		return err
	}
	if late.newest[k] != nil {
		return errors.New("the ledger was replaced while it was being read")
	}

	s.log.Warn("ignoring the checkpoint's ledger, which is damaged; publishing is not affected, but existing rows can no longer be proven delivered",
		zap.String("topic", s.cfg.Topic), zap.String("record", k), zap.Error(cause))
	return nil
}
