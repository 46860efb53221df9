package position

// This file has the tests for the fields that the positions of release 0.1.0 may lack. The other fields that were added
// later, such as MessagePrefix, are simply empty in an older position.

// IsRecorded reports whether there is a fingerprint. A position without one lists no tables. It covers whichever are
// configured, and shows no change of the publication.
func (f Fingerprint) IsRecorded() bool { return f.Version != "" }

// WasValidated reports whether v records a check. If not, there is nothing to compare the catalog with, so no DDL
// counts as new. The next validation records one.
func (v Validation) WasValidated() bool { return v.Validated != 0 }
