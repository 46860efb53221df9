package poller

import (
	"bytes"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink"
)

// compareHeaders looks for each of the poller's headers. outboxd's own are no difference, since a recovery needs the
// id.
func (c *comparison) compareHeaders() {
	var names []string
	for _, e := range c.pairs {
		for _, h := range e.record.Headers {
			if !slices.Contains(names, h.Name) {
				names = append(names, h.Name)
			}
		}
	}
	var lacking, unexplained []string
	for _, name := range names {
		hasTheirs := func(ours *sink.Message, e *event) bool { // the topic may also have records of an earlier switch
			_, has := e.record.Header(name)
			return !has || sameHeader(name)(ours, e)
		}
		if e, _ := c.firstDifference(hasTheirs); e != nil {
			lacking = append(lacking, name)
		}
	}
	for _, name := range lacking {
		if !c.addHeader(name) {
			unexplained = append(unexplained, name)
		}
	}
	empty := slices.DeleteFunc(names, func(name string) bool {
		e, _ := c.firstDifference(lacksAlike(name))
		return e == nil
	})
	if len(empty) > 0 {
		c.remarks = append(c.remarks, "where its records have no header "+quoted(empty)+", outboxd's have one without a value")
	}
	if len(lacking) > 0 {
		c.differences = append(c.differences, "its headers "+quoted(lacking)+" are missing or different in outboxd's")
	}
	if len(unexplained) > 0 {
		c.adviseOnHeaders(unexplained)
	}
}

// adviseOnHeaders adds the advice for headers that no setting was found for. It prints no constant, because one value
// in all sampled records may be chance, or a secret.
func (c *comparison) adviseOnHeaders(names []string) {
	c.unsolved = append(c.unsolved, fault.Do("check found no column for %s.", quoted(names)))
	_, prefix := c.config.EventOf(c.table.Schema, c.table.Name)
	for _, name := range names[:min(len(names), maxShownNames)] {
		if plainAlias.MatchString(name) && !c.varies(headerText(name)) {
			c.unsolved = append(c.unsolved, fault.Do("If the poller sets %q to a constant, add %s:header=VALUE to %sCOLUMN_PLACEMENT.", name, name, prefix))
		}
	}
	c.unsolved = append(c.unsolved, seePage("migrate/polling-relay.md#headers"))
}

func headerText(name string) func(*event) string {
	return func(e *event) string {
		value, _ := e.record.Header(name)
		return string(value)
	}
}

// addHeader looks for a change that gives outboxd's records one of the poller's headers.
func (c *comparison) addHeader(name string) bool {
	same := sameHeader(name)
	if c.try(same) { // an earlier change has added it too
		return true
	}
	if plainAlias.MatchString(name) && c.placeHeader(name) {
		return true
	}
	// A column of headers must add none that the poller does not send.
	before := c.route()
	addsOnlyTheirs := func(ours *sink.Message, e *event) bool {
		old, _ := before(e.row)
		return same(ours, e) && !slices.ContainsFunc(ours.Headers, func(h sink.Header) bool {
			_, isTheirs := e.record.Header(h.Name)
			return !isTheirs && !slices.ContainsFunc(old.Headers, func(o sink.Header) bool { return o.Name == h.Name })
		})
	}
	for _, f := range c.fields {
		if f.form == wholeColumn && c.try(addsOnlyTheirs, setting{"COLUMN_HEADERS", f.name}) {
			return true
		}
	}
	return false
}

// placeHeader looks for a field that gives one header, and changes neither the key nor another header.
func (c *comparison) placeHeader(name string) bool {
	before := c.route()
	same := func(ours *sink.Message, e *event) bool {
		old, _ := before(e.row)
		return sameHeader(name)(ours, e) && bytes.Equal(ours.Key, old.Key) && !slices.ContainsFunc(old.Headers, func(o sink.Header) bool {
			return o.Name != name && !slices.ContainsFunc(ours.Headers, func(h sink.Header) bool { return h.Name == o.Name && bytes.Equal(h.Value, o.Value) })
		})
	}
	mapping, _ := routing.Describe(c.config, c.table)
	theirs := headerText(name)
	// For the members of another column, one setting gives all headers.
	candidates := c.fieldsWhere(func(f field) bool { return f.isTime || f.form != columnMember && c.fits(f, theirs) })
	for _, f := range c.origins(name, theirs, candidates) {
		placed := c.placing(f.placedAs("header", name))
		attempts := [][]setting{{placed}}
		switch {
		case f.isTime: // that format has RFC 3339 or a Unix time, instead of the database's text
			attempts = append(attempts, []setting{placed, {"HEADER_FORMAT", "connect"}})
		case f.form == binaryUUID && f.name == mapping.ID: // the header may be outboxd's own
			attempts = append(attempts, []setting{{"COLUMN_ID", f.setting}})
		}
		for _, changes := range attempts {
			if c.try(same, changes...) {
				return true
			}
		}
	}
	return false
}

// sameHeader compares the headers with one name. A null header equals an absent one, and equal instants are equal.
func sameHeader(name string) sameFunc {
	return func(ours *sink.Message, e *event) bool {
		theirs, _ := e.record.Header(name)
		found := false
		for _, h := range ours.Headers {
			if h.Name == name && !bytes.Equal(h.Value, theirs) && !sameInstant(string(h.Value), string(theirs)) {
				return false
			}
			found = found || h.Name == name
		}
		return found || theirs == nil
	}
}

// lacksAlike is false for a null header in place of one that the poller's record does not have.
func lacksAlike(name string) sameFunc {
	return func(ours *sink.Message, e *event) bool {
		_, has := e.record.Header(name)
		return has || !slices.ContainsFunc(ours.Headers, func(h sink.Header) bool { return h.Name == name && h.Value == nil })
	}
}
