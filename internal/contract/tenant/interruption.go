package tenant

import "errors"

// Interruption is the cause of a fault by which the log may lack rows of some tenants, and of no other table. The position
// is valid for the other tables, so a connector goes on publishing. It is unready until a recovery.
type Interruption struct {
	Tables   []Name
	Problems []Problem // one for each of Tables
}

func (*Interruption) Error() string { return "the other tables are not affected" }

// InterruptionIn returns the Interruption that caused err, or nil.
func InterruptionIn(err error) *Interruption {
	found, _ := errors.AsType[*Interruption](err)
	return found
}

// ExceptInterruption returns err, or nil if it concerns only some tenants.
func ExceptInterruption(err error) error {
	if InterruptionIn(err) != nil {
		return nil
	}
	return err
}
