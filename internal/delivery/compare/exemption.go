package compare

// The connector records a parked or skipped event under its row's id, which a record may encode differently or not
// carry at all. Such exemptions are therefore joined separately, with the events that have no record.

// AddParked adds an event that is in the dead-letter topic. rowID is as in Origin.
func (c *Comparison) AddParked(topic string, rowID []byte) error {
	return c.unmatched.add(c.joinKey(topic, rowID), c.newEntry(isParked, topic, rowID).b)
}

// AddSkipped adds an event that was skipped deliberately. rowID is as in Origin.
func (c *Comparison) AddSkipped(topic string, rowID []byte) error {
	return c.unmatched.add(c.joinKey(topic, rowID), c.newEntry(isSkipped, topic, rowID).b)
}

// addUnmatched adds an event of g that has no record.
func (c *Comparison) addUnmatched(g *group, w *expected) error {
	topic := c.names[g.topic]
	e := c.newEntry(isEvent, topic, g.id)
	w.write(e)
	return c.unmatched.add(c.joinKey(topic, w.rowID(g.id)), e.b)
}

// rowID returns the id of the event's row, or eventID if it has none.
func (o *origin) rowID(eventID []byte) []byte {
	if len(o.id) == 0 {
		return eventID
	}
	return o.id
}

// applyExemptions reports the parked and skipped events of one shard, and moves the other events to absent.
// The exemptions were added before the comparison began, so they come first.
func (c *Comparison) applyExemptions(each entries, absent *spill) error {
	exemptions := map[topicKey]Kind{}
	return each(func(b []byte) error {
		r := entry{b}
		kind, topic, id := r.readInt(), r.readInt(), r.readBytes()
		switch kind {
		case isParked:
			exemptions[topicKey{topic, string(id)}] = Parked
			return nil
		case isSkipped:
			exemptions[topicKey{topic, string(id)}] = Skipped
			return nil
		}
		w := readExpected(&r)
		if exemption, ok := exemptions[topicKey{topic, string(w.rowID(id))}]; ok {
			return c.addFinding(Finding{Kind: exemption, Topic: c.names[topic], ID: printable(id), Partition: -1, Offset: -1})
		}
		return absent.add(w.key, b)
	})
}
