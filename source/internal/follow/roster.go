package follow

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/tenant"
)

// Log messages. Each source adds the table.
const (
	MsgJoined = "a new table matches OUTBOXD_TABLES; publishing it from its first row"
	MsgLeft   = "a table that matched OUTBOXD_TABLES is gone"
)

// Roster keeps the problems of a source's tenants from one stream to the next. It is safe for concurrent use.
//
// Say that a new tenant lacks a column. It is blocked: it waits, and is examined again from time to time. Meanwhile the
// stream ignores its rows, so only the table has them. If the column is added, the tenant starts with a snapshot.
// If the table is dropped or emptied first, those rows are lost.
type Roster struct {
	log *zap.Logger

	validateMu sync.Mutex // serializes the calls of validate and columns
	validate   func(*source.Table) error
	columns    func(*source.Table) (id, created string, err error)

	mu             sync.Mutex
	blocked        map[source.TableName]obstacle       // tenants that cannot start
	hasIgnoredRows map[source.TableName]bool           // waiting tenants with rows that the stream will not deliver
	lost           map[source.TableName]tenant.Problem // tenants whose rows were removed before they were published
	interrupted    []tenant.Problem                    // of tenants that have started, and whose rows the log may lack
	cachedProblems []tenant.Problem                    // the result of Problems; nil if it must be rebuilt
}

// obstacle is why a tenant is blocked.
type obstacle struct {
	tenant.Problem
	retryAt time.Time // it is not examined before then
}

// NewRoster returns an empty Roster. validate and columns are those of the source's Config, and may be nil.
func NewRoster(
	validate func(*source.Table) error,
	columns func(*source.Table) (id, created string, err error),
	log *zap.Logger,
) *Roster {
	return &Roster{
		log:            log,
		validate:       validate,
		columns:        columns,
		blocked:        map[source.TableName]obstacle{},
		hasIgnoredRows: map[source.TableName]bool{},
		lost:           map[source.TableName]tenant.Problem{},
	}
}

// Validate returns a fault if a table's columns do not suit the configuration.
func (r *Roster) Validate(t *source.Table) error {
	r.validateMu.Lock()
	defer r.validateMu.Unlock()
	if r.validate != nil {
		if err := r.validate(t); err != nil {
			return err
		}
	}
	if r.columns == nil {
		return nil
	}
	// A command other than run has no validate function, but must reject the same tables. columns fails for those.
	_, _, err := r.columns(t)
	return err
}

// restFactor keeps the examinations of one blocked table, which may read all its rows, to a small share of the time.
// After one that took 0.1 s, the table rests for 5 s.
const restFactor = 50

// Examine calls check, and reports whether the tenant can start. A fault from check blocks the tenant; any other error
// is returned. While a blocked tenant rests (see restFactor), Examine reports false without calling check.
func (r *Roster) Examine(table source.TableName, check func() error) (ready bool, _ error) {
	began := time.Now()
	r.mu.Lock()
	resting := began.Before(r.blocked[table].retryAt)
	r.mu.Unlock()
	if resting {
		return false, nil
	}

	err := check()
	if f := fault.As(err); f != nil {
		r.block(table, f, time.Now().Add(restFactor*time.Since(began)))
		return false, nil
	}
	if err != nil {
		return false, err
	}
	r.Retain(func(other source.TableName) bool { return other != table }) // forgets this table's obstacle
	return true, nil
}

// Block records why a tenant cannot start.
func (r *Roster) Block(table source.TableName, cause *fault.Error) {
	r.block(table, cause, time.Time{})
}

func (r *Roster) block(table source.TableName, cause *fault.Error, retryAt time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := tenant.Problem{Table: tenant.Format(table), Found: cause.Summary(), Fix: cause.Fix.Advice()}
	if !r.blocked[table].Equal(p) {
		r.log.Error("not ready: a table matches OUTBOXD_TABLES but cannot be published yet; do not delete its rows; the other tables continue",
			zap.String("table", p.Table), zap.String("code", cause.Code),
			zap.String("found", p.Found), zap.Stringer("fix", p.Fix))
	}
	r.blocked[table] = obstacle{Problem: p, retryAt: retryAt}
	r.cachedProblems = nil
}

// Retain forgets the obstacles of the tenants that are no longer waiting.
func (r *Roster) Retain(waiting func(source.TableName) bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.blocked, func(table source.TableName, _ obstacle) bool { return !waiting(table) })
	r.cachedProblems = nil
}

// retryInterval is the shortest pause between two examinations of the blocked tenants.
const retryInterval = time.Second

// Await repeats an examination until it finds a tenant that can start. It returns false if ctx ends first.
func (r *Roster) Await(ctx context.Context, examine func(context.Context) (bool, error)) bool {
	pause := retryInterval
	for {
		if err := retry.Sleep(ctx, pause); err != nil {
			return false
		}
		began := time.Now()
		ready, err := examine(ctx)
		if ready {
			return true
		}
		if err != nil {
			r.log.Debug("cannot examine the tables that wait to be published", zap.Error(err))
		}
		pause = max(retryInterval, 10*time.Since(began)) // examining takes at most a tenth of the time
	}
}

// NoteIgnoredRows records that a waiting tenant has had rows which the stream will not deliver, so that only its table
// can supply them.
func (r *Roster) NoteIgnoredRows(table source.TableName) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.hasIgnoredRows[table] = true
}

// HasIgnoredRows reports whether NoteIgnoredRows was called for a tenant that still waits.
func (r *Roster) HasIgnoredRows(table source.TableName) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.hasIgnoredRows[table]
}

// NoteStarted records that a tenant no longer waits.
func (r *Roster) NoteStarted(table source.TableName) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.hasIgnoredRows, table)
	delete(r.blocked, table)
	r.cachedProblems = nil
}

// ReportDropped calls ReportLost for each tenant that is gone although only its table had some of its rows.
func (r *Roster) ReportDropped(gone func(source.TableName) bool) {
	r.mu.Lock()
	tables := slices.Collect(maps.Keys(r.hasIgnoredRows))
	r.mu.Unlock()
	for _, table := range tables {
		if gone(table) {
			r.ReportLost(table)
		}
	}
}

// ReportLost reports that a tenant's rows were removed before they could be published. Nothing can bring them back, so
// the problem lasts as long as the process.
func (r *Roster) ReportLost(table source.TableName) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, known := r.lost[table]; known {
		return
	}
	p := tenant.Problem{
		Table: tenant.Format(table),
		Found: "rows of " + tenant.Format(table) + " were deleted or dropped before they could be published, so their events may be missing from Kafka",
		Fix: fault.Join(
			fault.Do("Have the application write those events again if they are needed, then restart outboxd to clear this report."),
			fault.Do("To prevent it, see %s.", cmdline.Manual("connect/tenants.md"))),
	}
	r.log.Error("not ready: "+p.Found, zap.String("table", p.Table), zap.Stringer("fix", p.Fix))
	r.lost[table] = p
	r.cachedProblems = nil
}

// SetInterrupted replaces the problems of the tenants that have started, and whose rows the log may lack. found may be
// nil.
func (r *Roster) SetInterrupted(found *tenant.Interruption) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var current []tenant.Problem
	if found != nil {
		current = found.Problems
	}
	for _, p := range current {
		if !slices.ContainsFunc(r.interrupted, p.Equal) {
			r.log.Error("not ready: the log may lack rows of a table that matches OUTBOXD_TABLES; the other tables continue",
				zap.String("table", p.Table), zap.String("code", fault.CodePublicationLost),
				zap.String("found", p.Found), zap.Stringer("fix", p.Fix))
		}
	}
	r.interrupted = current
	r.cachedProblems = nil
}

// Problems implements tenant.Source.
func (r *Roster) Problems() []tenant.Problem {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.cachedProblems == nil {
		r.cachedProblems = slices.Clone(r.interrupted)
		for _, o := range r.blocked {
			r.cachedProblems = append(r.cachedProblems, o.Problem)
		}
		for table, p := range r.lost {
			if _, blocked := r.blocked[table]; !blocked {
				r.cachedProblems = append(r.cachedProblems, p)
			}
		}
		slices.SortFunc(r.cachedProblems, func(a, b tenant.Problem) int { return strings.Compare(a.Table, b.Table) })
	}
	return r.cachedProblems
}

// Unlisted helps a source implement tenant.Source.Unlisted. followed and listed are the patterns and the tables of a
// position. The result reports whether a table matches a pattern but is not listed: it was dropped or has yet to start.
func Unlisted[T ~source.TableName](followed *tenant.Selector, listed []T) func(table string) bool {
	current := map[string]bool{}
	for _, t := range listed {
		current[tenant.Format(source.TableName(t))] = true
	}
	return func(table string) bool { return !current[table] && followed.Has(tenant.Split(table)) }
}
