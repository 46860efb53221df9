package ordering

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/internal/contract/creation"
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
)

// minTimeBasedID is higher than any id that comes from a counter. Ids from there on, such as Snowflake ids, begin
// with a time, and ExamineIDs ignores them.
const minTimeBasedID = 1 << 40

// ExamineIDs finds the IDOrder of an integer key that the database does not generate, by querying the table's rows.
// from is the table as a FROM item. where is a WHERE clause that selects the rows to be sorted, or "". query runs a
// statement and returns the first two columns of its result.
//
// It looks for descents: rows that are older than the row with the next lower id. Say that one process has reserved the
// ids from 1 and another those from 51, and both insert in turn: 1, 51, 2, 52, 3. Row 51 is then older than row 3.
func (t TableInfo) ExamineIDs(from, where string, query func(sql string) ([][2]string, error)) (IDOrder, error) {
	key, _ := t.IntegerKey()
	times := t.creationColumns()
	aggregate, aggregateKnown := t.Aggregate()
	rowsAreIndependent := aggregateKnown && len(aggregate) == 0 // each is its own aggregate, so any order will do
	if len(times) == 0 || rowsAreIndependent {
		return IDsInOrder, nil
	}
	descents := descentSearch{from: from, id: key.Expr, created: times[0].Expr, query: query}

	// Without a descent inside an aggregate, ids and times give the same order.
	conflicts, err := descents.find(aggregate, where, 1)
	if err != nil {
		return IDsInOrder, err
	}
	if len(conflicts) == 0 {
		return IDsInOrder, nil
	}

	// The descents of the whole table, across aggregates and without the filter, may show that the ids come from pools.
	const sampleSize = 1000
	all, err := descents.find(nil, "", sampleSize)
	switch {
	case err != nil:
		return IDsInOrder, err
	case allBeginBlocks(all):
		return IDsPooled, nil
	case !aggregateKnown: // the rows of a descent may belong to different aggregates, and then their order is free
		return IDsInOrder, nil
	}
	return IDsDisputed, nil
}

// descentSearch has the SQL for a table, its integer key and its creation time.
type descentSearch struct {
	from, id, created string
	query             func(sql string) ([][2]string, error)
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
		WHERE keyed AND created < prior_created AND id < %[7]d%[8]s LIMIT %[9]d`,
		s.id, s.created, window, keyed, s.from, where, int64(minTimeBasedID), s.excused, limit)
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
	const (
		maxUsualDistance = 5 // a greater one is a gap
		minRegularBlocks = 3 // fewer may share their last digit by chance
	)
	var byLastDigit [10]int
	var digitsWithoutGap []int64 // the last digits of the descents that follow no gap
	for _, descent := range descents {
		id, err := strconv.ParseInt(descent[0], 10, 64)
		if err != nil || id < 0 {
			return false
		}
		byLastDigit[id%10]++
		if distance, _ := strconv.ParseInt(descent[1], 10, 64); distance <= maxUsualDistance {
			digitsWithoutGap = append(digitsWithoutGap, id%10)
		}
	}
	if len(digitsWithoutGap) == 0 {
		return len(descents) > 0
	}
	return len(slices.Compact(digitsWithoutGap)) == 1 && byLastDigit[digitsWithoutGap[0]] >= minRegularBlocks
}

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
	return message.Config(fault.CodeSnapshotOrder, conflict,
		fmt.Sprintf("the rows of table %s cannot be published in order", t.Name), conflict.Fix("outboxd run"))
}
