package mysql

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
)

// tableMissing is the error for a configured table that does not exist.
func (s *Source) tableMissing(t TableName, cause error) error {
	return fault.Config(fault.CodeTableMissing, "If the table was renamed, "+useNewName(s.cfg.Name)+"; unread events are then published from the binlog. "+
		"Otherwise create the table, or correct OUTBOXD_TABLES", cause, "table %s does not exist", t)
}

// adoptRenames returns the start position adjusted for renamed tables that OUTBOXD_TABLES now lists under their
// new names. Treating those as one removed and one new table would skip their unread events.
func (s *Source) adoptRenames(ctx context.Context, st start) (place, error) {
	at := st.at
	added, _ := s.tableChanges(at)
	for _, a := range at.aliases() {
		if slices.Contains(added, a.name) {
			at = s.adopt(at, a.configured, a.name)
		}
	}
	if added, removed := s.tableChanges(at); len(added) > 0 && len(removed) > 0 {
		renames, err := s.unreadRenames(ctx, st, removed)
		if err != nil {
			return at, err
		}
		for _, t := range added {
			if old, ok := renames[t]; ok {
				at = s.adopt(at, old, t)
			}
		}
	}
	if at.tables != st.at.tables {
		if at.snapshot != nil {
			return at, fault.Config(fault.CodeStartChoice, "Nothing is lost. Restore the table's old name, in the database and in OUTBOXD_TABLES, until the snapshot is complete", nil,
				"an outbox table was renamed during the initial snapshot of %s", st.at.tables)
		}
		s.log.Info("OUTBOXD_TABLES lists a renamed table; continuing from its checkpoint", zap.String("before", st.at.tables), zap.String("now", at.tables))
	}
	return at, s.checkReplaced(ctx, at)
}

// tableChanges compares the configured tables with those of a position.
func (s *Source) tableChanges(at place) (added, removed []TableName) {
	if at.tables == "" {
		return nil, nil
	}
	for _, t := range s.cfg.Tables {
		if !at.knows(s.nameOf(t)) {
			added = append(added, s.server.logged(t))
		}
	}
	configured := place{tables: s.names()}
	for name := range strings.SplitSeq(at.tables, ",") {
		if name != noTables && !configured.knows(name) {
			removed = append(removed, decodeName(name))
		}
	}
	return added, removed
}

// adopt returns a position in which table t continues where old left off.
func (s *Source) adopt(at place, old, t TableName) place {
	at.tables += "," + s.nameOf(t)
	if (place{tables: s.names()}).knows(s.nameOf(old)) {
		return at
	}
	aliases := at.aliases()
	own := slices.IndexFunc(aliases, func(a alias) bool { return a.name == t })
	var kept []alias
	if own < 0 { // the rename is still unread
		kept = append(kept, alias{name: old, configured: t, written: true})
	}
	for i, a := range aliases {
		switch {
		case a.configured != old:
			kept = append(kept, a)
		case i > own, i < own && a.written:
			kept = append(kept, alias{a.name, t, a.written})
		}
	}
	at.renamed = encodeAliases(kept)
	return s.withoutTable(at, old)
}

func (s *Source) withoutTable(at place, t TableName) place {
	left := slices.DeleteFunc(strings.Split(at.tables, ","), func(name string) bool { return name == s.nameOf(t) })
	if at.tables = strings.Join(left, ","); at.tables == "" {
		at.tables = noTables
	}
	return at
}

// unreadRenames reads the binlog from st to its end and maps each name that the tables receive to their original name.
func (s *Source) unreadRenames(ctx context.Context, st start, tables []TableName) (map[TableName]TableName, error) {
	now, err := s.end(ctx)
	if err != nil {
		return nil, err
	}
	end, err := parsePlace(now)
	if err != nil {
		return nil, err
	}
	reader := s.part(func(string) bool { return false })
	reader.cfg.Tables = tables
	d, err := newDecoder(reader, st, zap.NewNop())
	if err != nil {
		return nil, err
	}
	d.renames, d.table = map[TableName]TableName{}, s.charsetTable
	if st.byGTID { // the position's file may be another server's
		d.file = ""
	}
	w := &walker{source: reader, dec: d, end: logPlace{end.file, end.pos}, each: func(walked) error { return nil }}
	if err := w.read(ctx, st); err != nil {
		return nil, fmt.Errorf("search the binlog for renamed tables: %w", err)
	}
	return d.renames, nil
}

// checkReplaced refuses to replace a table that no longer exists with one that the binlog does not connect to it.
func (s *Source) checkReplaced(ctx context.Context, at place) error {
	added, removed := s.tableChanges(at)
	if len(added) == 0 || at.snapshot != nil {
		return nil
	}
	for _, old := range removed {
		exists, err := s.tableExists(ctx, old)
		if err != nil && fault.As(err) == nil {
			return err
		}
		if !exists {
			fix := fmt.Sprintf("Nothing is lost yet. To publish the events of both tables from the checkpoint on, run %s. To leave them out and start %s as a new table, run %s",
				setTo(string(s.adopt(at, old, added[0]).position())), added[0], setTo(string(s.withoutTable(at, old).position())))
			return fault.Config(fault.CodeStartChoice, fix, nil,
				"OUTBOXD_TABLES lists %s instead of %s, which is gone, and the binlog shows no rename: events written to either since %s would be skipped", added[0], old, at.id())
		}
	}
	return nil
}
