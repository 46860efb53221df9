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
	return fault.Config(fault.CodeTableMissing, "If the table was renamed, "+FixUseNewName(s.cfg.Name)+"; unread events are then published from the binlog. "+
		"Otherwise create the table, or correct OUTBOXD_TABLES", cause, "table %s does not exist", t)
}

// adoptRenames returns the start position adjusted for renamed tables that OUTBOXD_TABLES now lists under their
// new names. Treating those as one removed and one new table would skip their unread events.
func (s *Source) adoptRenames(ctx context.Context, st Start) (Position, error) {
	at := st.at
	added, _ := s.Diff(at)
	for _, a := range at.aliases() {
		if slices.Contains(added, a.name) {
			at = s.Adopt(at, a.configured, a.name)
		}
	}
	if added, removed := s.Diff(at); len(added) > 0 && len(removed) > 0 {
		renames, err := s.unreadRenames(ctx, st, removed)
		if err != nil {
			return at, err
		}
		for _, t := range added {
			if old, ok := renames[t]; ok {
				at = s.Adopt(at, old, t)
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

// Diff compares the configured tables with those of a position.
func (s *Source) Diff(at Position) (added, removed []TableName) {
	if at.tables == "" {
		return nil, nil
	}
	for _, t := range s.cfg.Tables {
		if !at.HasTable(s.encodedName(t)) {
			added = append(added, s.server.BinlogName(t))
		}
	}
	configured := Position{tables: s.Encode()}
	for name := range strings.SplitSeq(at.tables, ",") {
		if name != NoTables && !configured.HasTable(name) {
			removed = append(removed, decodeName(name))
		}
	}
	return added, removed
}

// Adopt returns a position in which table t continues where old left off.
func (s *Source) Adopt(at Position, old, t TableName) Position {
	at.tables += "," + s.encodedName(t)
	if (Position{tables: s.Encode()}).HasTable(s.encodedName(old)) {
		return at
	}
	aliases := at.aliases()
	own := slices.IndexFunc(aliases, func(a Alias) bool { return a.name == t })
	var kept []Alias
	if own < 0 { // the rename is still unread
		kept = append(kept, Alias{name: old, configured: t, written: true})
	}
	for i, a := range aliases {
		switch {
		case a.configured != old:
			kept = append(kept, a)
		case i > own, i < own && a.written:
			kept = append(kept, Alias{a.name, t, a.written})
		}
	}
	at.renamed = encodeAliases(kept)
	return s.Without(at, old)
}

func (s *Source) Without(at Position, t TableName) Position {
	left := slices.DeleteFunc(strings.Split(at.tables, ","), func(name string) bool { return name == s.encodedName(t) })
	if at.tables = strings.Join(left, ","); at.tables == "" {
		at.tables = NoTables
	}
	return at
}

// unreadRenames reads the binlog from st to its end and maps each name that the tables receive to their original name.
func (s *Source) unreadRenames(ctx context.Context, st Start, tables []TableName) (map[TableName]TableName, error) {
	now, err := s.end(ctx)
	if err != nil {
		return nil, err
	}
	end, err := Parse(now)
	if err != nil {
		return nil, err
	}
	reader := s.part(func(string) bool { return false })
	reader.cfg.Tables = tables
	d, err := newDecoder(reader, st, zap.NewNop())
	if err != nil {
		return nil, err
	}
	d.renames, d.table = map[TableName]TableName{}, s.CharsetTable
	if st.ByGTID { // the position's file may be another server's
		d.file = ""
	}
	w := &walker{source: reader, dec: d, end: Coordinates__b{end.File, end.Offset}, each: func(committedRows) error { return nil }}
	if err := w.read(ctx, st); err != nil {
		return nil, fmt.Errorf("search the binlog for renamed tables: %w", err)
	}
	return d.renames, nil
}

// checkReplaced refuses to replace a table that no longer exists with one that the binlog does not connect to it.
func (s *Source) checkReplaced(ctx context.Context, at Position) error {
	added, removed := s.Diff(at)
	if len(added) == 0 || at.snapshot != nil {
		return nil
	}
	for _, old := range removed {
		exists, err := s.TableExists(ctx, old)
		if err != nil && fault.As(err) == nil {
			return err
		}
		if !exists {
			fix := fmt.Sprintf("Nothing is lost yet. To publish the events of both tables from the checkpoint on, run %s. To leave them out and start %s as a new table, run %s",
				SetCommand(string(s.Adopt(at, old, added[0]).Encode())), added[0], SetCommand(string(s.Without(at, old).Encode())))
			return fault.Config(fault.CodeStartChoice, fix, nil,
				"OUTBOXD_TABLES lists %s instead of %s, which is gone, and the binlog shows no rename: events written to either since %s would be skipped", added[0], old, at.id())
		}
	}
	return nil
}
