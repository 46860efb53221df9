package evidence

// Alter records that an update has changed a published column in rows of a table, and asks for a save. A nil id stands
// for any of the table's rows. Unlike a Fact, this outlasts Load until it is saved, because it may not be found again.
func (r *Recorder) Alter(table string, ids [][]byte) {
	r.mu.Lock()
	r.state.ledger.Alter(table, ids)
	r.unsavedAltered.Alter(table, ids)
	r.encodingStale = true
	requestSave := r.requestSave
	r.mu.Unlock()
	if requestSave != nil {
		requestSave()
	}
}

// UseSaver sets the function with which Alter asks for a save. It calls that at once if such a save is still due.
func (r *Recorder) UseSaver(requestSave func()) {
	r.mu.Lock()
	r.requestSave = requestSave
	unsaved := len(r.unsavedAltered.Tables)
	r.mu.Unlock()
	if unsaved > 0 {
		requestSave()
	}
}
