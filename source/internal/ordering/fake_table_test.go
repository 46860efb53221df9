package ordering

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// selection is the WHERE clause that selects the rows of a fakeTable that are not old.
const selection = " WHERE selected"

type fakeRow struct {
	id        int64
	created   time.Time
	aggregate string
	old       bool
}

// A fakeTable has rows that are sorted by id, and answers the statements of this package as a server would. The tests
// with real servers show that the statements mean that.
type fakeTable struct {
	rows       []fakeRow
	wholeScans int // the statements that have read every row
}

var (
	stretchSQL   = regexp.MustCompile(`(?:id >= (\d+))? ORDER BY 1 LIMIT (\d+)\) stretch`)
	earlierSQL   = regexp.MustCompile(`id <= (\d+) ORDER BY 1 DESC LIMIT (\d+)\) earlier`)
	remainderSQL = regexp.MustCompile(`ids WHERE id % (\d+) <>`)
	hostsSQL     = regexp.MustCompile(`(?:prior_id|MAX\(id\)) % (\d+)`)
	boundSQL     = regexp.MustCompile(`AND id < (\d+)`)
	excusedSQL   = regexp.MustCompile(`NOT \(created >= '(.*?)' AND prior_created < '(.*?)'\)`)
	limitSQL     = regexp.MustCompile(`LIMIT (\d+)$`)
)

// numberIn returns a group of the pattern's match, or 0.
func numberIn(sql string, pattern *regexp.Regexp, group int) (n int64) {
	if match := pattern.FindStringSubmatch(sql); match != nil {
		n, _ = strconv.ParseInt(match[group], 10, 64)
	}
	return n
}

func (f *fakeTable) filter(keep func(fakeRow) bool) []fakeRow {
	return slices.DeleteFunc(slices.Clone(f.rows), func(r fakeRow) bool { return !keep(r) })
}

func (f *fakeTable) query(sql string) (result [][2]string, _ error) {
	rows := f.rows
	switch {
	case earlierSQL.MatchString(sql):
		upTo := numberIn(sql, earlierSQL, 1)
		rows = f.filter(func(r fakeRow) bool { return r.id <= upTo })
		first := rows[max(0, len(rows)-int(numberIn(sql, earlierSQL, 2)))]
		return [][2]string{{fmt.Sprint(first.id), "0"}}, nil
	case stretchSQL.MatchString(sql):
		from := numberIn(sql, stretchSQL, 1)
		rows = f.filter(func(r fakeRow) bool { return r.id >= from })
		rows = rows[:min(len(rows), int(numberIn(sql, stretchSQL, 2)))]
	case strings.Contains(sql, selection):
		rows = f.filter(func(r fakeRow) bool { return !r.old })
		if strings.Contains(sql, "UNION ALL") {
			n := min(len(f.rows), sampleSize)
			rows = slices.Concat(f.rows[:n], f.rows[len(f.rows)-n:], rows)
		}
	default:
		f.wholeScans++
	}

	switch {
	case remainderSQL.MatchString(sql):
		increment := numberIn(sql, remainderSQL, 1)
		for _, r := range rows {
			if r.id%increment != f.rows[0].id%increment {
				result = append(result, [2]string{fmt.Sprint(r.id), fmt.Sprint(r.id)})
			}
		}
	case strings.Contains(sql, "HAVING"):
		result = tiesIn(rows, sql)
	default:
		result = descentsIn(rows, sql)
	}
	return result[:min(len(result), int(numberIn(sql, limitSQL, 1)))], nil
}

func tiesIn(rows []fakeRow, sql string) (result [][2]string) {
	perHost, lowest := numberIn(sql, hostsSQL, 1), map[fakeRow]int64{}
	for _, r := range rows {
		group := fakeRow{created: r.created}
		if strings.Contains(sql, "aggregate") {
			group.aggregate = r.aggregate
		}
		lowest[group] = cmp.Or(lowest[group], r.id)
		if lowest[group]/perHost != r.id/perHost {
			result = append(result, [2]string{fmt.Sprint(lowest[group]), fmt.Sprint(r.id)})
		}
	}
	return result
}

func descentsIn(rows []fakeRow, sql string) (result [][2]string) {
	bound, perHost, excused := numberIn(sql, boundSQL, 1), numberIn(sql, hostsSQL, 1), excusedSQL.FindAllStringSubmatch(sql, -1)
	priors := map[string]fakeRow{}
	for _, r := range rows {
		var partition string
		if strings.Contains(sql, "PARTITION BY aggregate") {
			partition = r.aggregate
		}
		prior := priors[partition]
		priors[partition] = r
		if !r.created.Before(prior.created) || (bound > 0 && r.id >= bound) || (perHost > 0 && r.id/perHost == prior.id/perHost) {
			continue
		}
		created, priorCreated := r.created.Format(time.DateTime), prior.created.Format(time.DateTime)
		if !slices.ContainsFunc(excused, func(hour []string) bool { return created >= hour[1] && priorCreated < hour[2] }) {
			result = append(result, [2]string{fmt.Sprint(r.id), fmt.Sprintf("%d/%s/%s", r.id-prior.id, created, priorCreated)})
		}
	}
	return result
}
