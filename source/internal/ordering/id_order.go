package ordering

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/creation"
)

// IDOrder says whether a table's integer key follows the order in which an aggregate's events were written. A snapshot
// must publish the events in that order, so this decides whether it sorts by the key or by the creation time.
type IDOrder int

const (
	// IDsInOrder are drawn one by one. They are more reliable than a creation time, which is often the start of the
	// transaction, from before it locked the aggregate.
	IDsInOrder IDOrder = iota
	// IDsPooled come from blocks that sessions or processes reserve, so a later event can have a lower id.
	IDsPooled
	// IDsDisputed contradict the creation times, and nothing shows which is right.
	IDsDisputed
	// IDsTied come from several hosts, which have written rows with the same creation time.
	IDsTied
)

// minTimeBasedID is higher than any id that comes from a counter. Ids from there on, such as Snowflake ids, begin
// with a time, and ExamineIDs ignores them.
const minTimeBasedID = 1 << 40

// idsPerHost is the size of a host's range under TableInfo.HostIDs. CAP has 41 bits for a time and 12 for a counter.
const idsPerHost = 1 << 53

// ExamineIDs finds the IDOrder of an integer key that the database does not generate, by querying the table's rows.
// from is the table as a FROM item. where is a WHERE clause that selects the rows to be sorted, or "". query runs a
// statement and returns the first two columns of its result.
//
// It looks for descents: rows that are older than the row with the next lower id. Say that one process has reserved the
// ids from 1 and another those from 51, and both insert in turn: 1, 51, 2, 52, 3. Row 51 is then older than row 3.
func (t TableInfo) ExamineIDs(from, where string, query func(sql string) ([][2]string, error)) (IDOrder, error) {
	descents, dated := t.descentSearch(from, query)
	aggregate, aggregateKnown := t.Aggregate()
	rowsAreIndependent := aggregateKnown && len(aggregate) == 0 // each is its own aggregate, so any order will do
	if !dated || rowsAreIndependent {
		return IDsInOrder, nil
	}

	if t.HostIDs {
		if order, err := descents.examineHosts(aggregate, t.withKeys(where)); err != nil || order != IDsInOrder {
			return order, err
		}
	}

	// Without a descent inside an aggregate, ids and times give the same order.
	conflicts, err := descents.find(aggregate, where, 1)
	if err != nil || (len(conflicts) == 0 && !t.Skimmed) {
		return IDsInOrder, err
	}

	var pooled bool
	if len(conflicts) == 0 { // the old rows may have one
		var recent [][2]string
		recent, err = descents.find(nil, where, sampleSize)
		pooled = allBeginBlocks(recent)
	} else {
		pooled, err = descents.showPools(where, conflicts[0][0])
	}
	switch {
	case err != nil:
		return IDsInOrder, err
	case pooled:
		return IDsPooled, nil
	case len(conflicts) == 0:
		return IDsInOrder, nil
	case !aggregateKnown: // the rows of a descent may belong to different aggregates, and then their order is free
		return IDsInOrder, nil
	}
	return IDsDisputed, nil
}

// withKeys narrows a WHERE clause under HeaderKeys. Most users of CAP set no keys, and their events need no order.
func (t TableInfo) withKeys(where string) string {
	content := slices.IndexFunc(t.Columns, func(c Column) bool { return strings.EqualFold(c.Name, "Content") })
	if !t.HeaderKeys || content < 0 {
		return where
	}
	hasKey := "CONCAT(" + t.Columns[content].Expr + ") LIKE '%cap-kafka-key%'"
	if where == "" {
		return " WHERE " + hasKey
	}
	return where + " AND " + hasKey
}

// examineHosts is ExamineIDs for TableInfo.HostIDs. Each host has one large pool, so the ids are in order only if the
// hosts have written one after another, and from the lowest number up.
func (s *descentSearch) examineHosts(aggregate []string, where string) (IDOrder, error) {
	differ := func(a, b string) string {
		return fmt.Sprintf("%[1]s - %[1]s %% %[3]d <> %[2]s - %[2]s %% %[3]d", a, b, int64(idsPerHost))
	}
	ties, err := s.query(fmt.Sprintf("SELECT MIN(%[1]s), MAX(%[1]s) FROM %[2]s%[3]s GROUP BY %[4]s HAVING %[5]s LIMIT 1",
		s.id, s.from, where, strings.Join(append(slices.Clone(aggregate), s.created), ", "), differ("MIN("+s.id+")", "MAX("+s.id+")")))
	if err != nil || len(ties) > 0 {
		return IDsTied, err
	}
	betweenHosts := *s
	betweenHosts.only = differ("id", "prior_id")
	conflicts, err := betweenHosts.find(aggregate, where, 1)
	if len(conflicts) > 0 {
		return IDsPooled, err
	}
	return IDsInOrder, err
}

// ExamineIncrement is ExamineIDs for a key from a sequence whose increment is greater than 1.
//
// With an increment of 50, the sequence yields 1, 51, 101. An application that reserves a block with each value also
// uses the ids in between, so its ids have different remainders when they are divided by the increment.
func (t TableInfo) ExamineIncrement(from, where string, increment int64, query func(sql string) ([][2]string, error)) (IDOrder, error) {
	key, _ := t.IntegerKey()
	ids := "SELECT " + key.Expr + " AS id FROM " + from
	examine := func(rows string) (IDOrder, error) {
		between, err := query(fmt.Sprintf("SELECT id, id FROM (%s) ids WHERE id %% %d <> (%s ORDER BY 1 LIMIT 1) %% %[2]d LIMIT 1", rows, increment, ids))
		if len(between) > 0 {
			return IDsPooled, err
		}
		return IDsInOrder, err
	}

	// If neither the selected rows nor the ends of the table have such an id, the other rows matter only if the ids and
	// times of the selected ones disagree.
	if descents, dated := t.descentSearch(from, query); dated && where != "" {
		order, err := examine(fmt.Sprintf("(%[1]s ORDER BY 1 LIMIT %[2]d) UNION ALL (%[1]s ORDER BY 1 DESC LIMIT %[2]d) UNION ALL (%[1]s%[3]s)", ids, sampleSize, where))
		if err != nil || order == IDsPooled {
			return order, err
		}
		aggregate, _ := t.Aggregate()
		conflicts, err := descents.find(aggregate, where, 1)
		if err != nil || len(conflicts) == 0 {
			return IDsInOrder, err
		}
	}
	return examine(ids)
}

const (
	sampleSize  = 1000 // how many descents or ids are examined
	stretchRows = 5000 // how many consecutive rows stand in for a part of the table
	// minStretchBlocks is how many blocks must begin in a stretch to show that the ids come from pools.
	minStretchBlocks = 10
)

// showPools reports whether the table's descents, across aggregates and without the filter, show that the ids come from
// pools. conflict is the id of a descent among the rows in where.
//
// A selection is spared the whole table if many blocks begin around the conflict, and every descent begins one: there,
// among the selected rows, and at the start of the table.
func (s *descentSearch) showPools(where, conflict string) (bool, error) {
	if where != "" {
		first, err := s.inStretch("")
		if err != nil || len(digitsWithoutGap(first)) > 1 { // the whole table's descents would include these
			return false, err
		}
		start, err := s.query(fmt.Sprintf("SELECT MIN(id), 0 FROM (SELECT %[1]s AS id FROM %[2]s WHERE %[1]s <= %[3]s ORDER BY 1 DESC LIMIT %[4]d) earlier",
			s.id, s.from, conflict, stretchRows/2))
		if err != nil {
			return false, err
		}
		around, err := s.inStretch(fmt.Sprintf(" WHERE %s >= %s", s.id, cmp.Or(start[0][0], conflict)))
		if err != nil {
			return false, err
		}
		selected, err := s.find(nil, where, sampleSize)
		if err != nil {
			return false, err
		}
		// A greater distance may be due to rows that are not selected.
		selected = slices.DeleteFunc(selected, func(descent [2]string) bool { return descent[1] != "1" })
		seen := slices.Concat(first, around, selected)
		slices.SortFunc(seen, func(a, b [2]string) int { return cmp.Compare(a[0], b[0]) })
		if len(around) >= minStretchBlocks && allBeginBlocks(slices.Compact(seen)) {
			return true, nil
		}
	}
	all, err := s.find(nil, "", sampleSize)
	return allBeginBlocks(all), err
}

// inStretch returns the descents of the stretchRows rows in where that have the lowest ids.
func (s *descentSearch) inStretch(where string) ([][2]string, error) {
	stretch := *s
	stretch.from = fmt.Sprintf("(SELECT %s AS id, %s AS created FROM %s%s ORDER BY 1 LIMIT %d) stretch", s.id, s.created, s.from, where, stretchRows)
	stretch.id, stretch.created = "id", "created"
	return stretch.find(nil, "", sampleSize)
}

// descentSearch reports false if the table has no creation time.
func (t TableInfo) descentSearch(from string, query func(sql string) ([][2]string, error)) (_ *descentSearch, dated bool) {
	key, _ := t.IntegerKey()
	times := t.creationColumns()
	if len(times) == 0 {
		return nil, false
	}
	return &descentSearch{from: from, id: key.Expr, created: times[0].Expr, query: query, only: fmt.Sprint("id < ", int64(minTimeBasedID))}, true
}

// descentSearch has the SQL for a table, its integer key and its creation time.
type descentSearch struct {
	from, id, created string
	query             func(sql string) ([][2]string, error)
	only              string // an SQL condition on id and prior_id, which selects the descents that matter
	excused           string // SQL conditions that omit the repeated hours which were met so far
}

// find returns the id of each descent, and its distance from the next lower id. If partition is not empty, only rows that
// are equal in those columns are compared, and a row is ignored if its last such column is NULL.
//
// Local times also descend when summer time ends. The query is then repeated without that hour.
func (s *descentSearch) find(partition []string, where string, limit int) ([][2]string, error) {
	descents, err := s.query(s.sql(partition, where, limit))
	for i := range descents {
		distance, times, _ := strings.Cut(descents[i][1], "/")
		descents[i][1] = distance
		if condition := outsideRepeatedHour(times); condition != "" && !strings.Contains(s.excused, condition) {
			s.excused += condition
			return s.find(partition, where, limit)
		}
	}
	return descents, err
}

// outsideRepeatedHour returns a condition for descentSearch.excused, or "" unless both of a descent's times lie in an
// hour that some zone repeats. times is their text with a slash between them.
func outsideRepeatedHour(times string) string {
	first, second, _ := strings.Cut(times, "/")
	a, _ := time.Parse(time.DateTime, first) // zero for a number, and for a time with a zone
	b, _ := time.Parse(time.DateTime, second)
	from, until, ok := creation.RepeatedHour(a, b)
	if !ok {
		return ""
	}
	return fmt.Sprintf(" AND NOT (created >= '%s' AND prior_created < '%s')", from.Format(time.DateTime), until.Format(time.DateTime))
}

func (s *descentSearch) sql(partition []string, where string, limit int) string {
	window := "ORDER BY " + s.id
	keyed := "TRUE"
	if len(partition) > 0 {
		window = "PARTITION BY " + strings.Join(partition, ", ") + " " + window
		keyed = partition[len(partition)-1] + " IS NOT NULL"
	}
	return fmt.Sprintf(`SELECT id, CONCAT(id - prior_id, '/', created, '/', prior_created) FROM (
			SELECT %[1]s AS id, %[2]s AS created,
				lag(%[1]s) OVER (%[3]s) AS prior_id, lag(%[2]s) OVER (%[3]s) AS prior_created,
				%[4]s AS keyed
			FROM %[5]s%[6]s
		) pairs
		WHERE keyed AND created < prior_created AND %[7]s%[8]s LIMIT %[9]d`,
		s.id, s.created, window, keyed, s.from, where, s.only, s.excused, limit)
}

// allBeginBlocks reports whether every descent looks like the first id of a reserved block. Concurrent transactions and
// backdated rows cause descents too, but at any id. Each descent is an id and its distance from the next lower one.
//
// The first id of a block can be recognized in two ways:
//
//   - It follows a gap, the unused rest of the previous block, as 51 follows 3.
//   - If the previous block is full, there is no gap. But the size of a block is a multiple of ten, so the first ids
//     of the blocks share their last digit, as 51, 101 and 151 do.
func allBeginBlocks(descents [][2]string) bool {
	const minRegularBlocks = 3 // fewer may share their last digit by chance
	byLastDigit := map[byte]int{}
	for _, descent := range descents {
		if id, err := strconv.ParseInt(descent[0], 10, 64); err != nil || id < 0 {
			return false
		}
		byLastDigit[lastDigit(descent)]++
	}
	digits := digitsWithoutGap(descents)
	if len(digits) == 0 {
		return len(descents) > 0
	}
	return len(digits) == 1 && byLastDigit[digits[0]] >= minRegularBlocks
}

// digitsWithoutGap returns the distinct last digits of the descents that follow no gap.
//
// A block may lack its first rows, which were rolled back or purged, so that 53 follows 50. If many blocks begin with
// the last digit of such an unused id, the descent counts for that digit.
func digitsWithoutGap(descents [][2]string) (digits []byte) {
	const maxUsualDistance = 5 // a greater one is a gap
	fullBlocks := map[byte]int{}
	for _, descent := range descents {
		if descent[1] == "1" {
			fullBlocks[lastDigit(descent)]++
		}
	}
	for _, descent := range descents {
		distance, _ := strconv.ParseInt(descent[1], 10, 64)
		if distance > maxUsualDistance {
			continue
		}
		digit := lastDigit(descent)
		for back := int64(1); back < distance; back++ {
			if unused := '0' + (lastDigit(descent)-'0'+10-byte(back))%10; fullBlocks[unused] >= minStretchBlocks {
				digit = unused
			}
		}
		if !slices.Contains(digits, digit) {
			digits = append(digits, digit)
		}
	}
	return digits
}

func lastDigit(descent [2]string) byte { return descent[0][len(descent[0])-1] }

// plainName matches a column name that needs no quotes.
var plainName = regexp.MustCompile(`^[a-z_][a-z0-9_]*$`)

// conflictError returns the fault for a table with IDsDisputed.
func (t TableInfo) conflictError() error {
	spell := func(c Column) string {
		if plainName.MatchString(c.Name) {
			return c.Name
		}
		return c.Expr
	}
	key, _ := t.IntegerKey()
	times := t.creationColumns()
	conflict := &creation.OrderConflict{Time: spell(times[0]), ID: spell(key)}
	return fault.New(fault.CodeSnapshotOrder, fault.ExitConfig, conflict,
		fmt.Sprintf("the rows of table %s cannot be published in order", t.Name), conflict.Fix("outboxd run"))
}
