package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app"
	"github.com/outboxd/outboxd/internal/verify"
)

// shownExamples is how many examples go to the screen.
const shownExamples = 20

func verifyCommand(ctx context.Context, p *process, args []string) (err error) {
	f, envFile := flags("verify")
	since := f.String("since", "", "rows made at this `TIME` (2026-11-30T12:00:00Z) or later, or that long ago (2h)")
	until := f.String("until", "", "rows made before this `TIME`")
	fromID := f.String("from-id", "", "rows with this `ID` or a higher one")
	toID := f.String("to-id", "", "rows with this `ID` or a lower one")
	table := f.String("table", "", "the `TABLE`, or its alias, of several in OUTBOXD_TABLES")
	id := f.String("id", "", "where records have the event's id: `header:NAME|json:$.path`")
	against := f.String("against", "", "compare topics with those of another relay, whose names have this `PREFIX`")
	deadLetter := f.String("dead-letter", "", "`TOPIC` of parked events; unset: OUTBOXD_DEAD_LETTER_TOPIC")
	allowRepeats := f.Bool("allow-repeats", false, "repeats alone don't count as a difference, as with at-least-once")
	out := f.String("out", "", "write all that was found to `FILE`, as JSON lines")
	dir := f.String("temp-dir", "", "`FOLDER` for temporary files, about 150 bytes an event; unset: the system's")
	asJSON := f.Bool("json", false, "as JSON")
	var wait waitFlag
	f.Var(&wait, "wait", "wait for pending events, and fail if any remain after 2m, or as long as in --wait=10m")
	if err := p.parse(f, joinWait(args)); err != nil {
		return err
	}
	if wait.on && *against != "" {
		return misuse("verify: --wait waits for rows and cannot be combined with --against")
	}
	if err := p.load(*envFile); err != nil {
		return err
	}
	if *deadLetter == "" {
		*deadLetter = p.cfg.DeadLetterTopic
	}
	v := app.Verification{FromID: *fromID, ToID: *toID, ID: *id, Against: *against, DeadLetter: *deadLetter, Dir: *dir}
	now := time.Now()
	if v.Since, err = when(*since, now); err != nil {
		return misuse("verify: --since %v", err)
	}
	if v.Until, err = when(*until, now); err != nil {
		return misuse("verify: --until %v", err)
	}
	if *table != "" {
		if p.cfg, err = p.cfg.WithTable(*table); err != nil {
			return misuse("verify: --table %v", err)
		}
	}
	found := &examples{path: *out}
	v.Example = found.add
	bar := progress{w: p.stderr, terminal: p.colour, every: 10 * time.Second}
	v.Progress = bar.show
	ctx, cancel := p.brief(ctx)
	defer cancel()
	report, err := p.compare(ctx, v, wait, found)
	bar.end()
	if err != nil {
		return err
	}
	if *asJSON {
		err = p.printJSON(map[string]any{"report": report, "examples": found.shown()})
	} else {
		err = p.print(verifyText(report, found.shown(), *out))
	}
	if err != nil {
		return err
	}
	if err = differences(report, *against != "", *allowRepeats); err == nil && wait.on && report.Unsettled() {
		return stillPending(report, wait.limit)
	}
	return err
}

// differences is the error of a comparison that is not clean.
func differences(r verify.Report, against, allowRepeats bool) error {
	bad := []verify.Kind{verify.Missing, verify.Altered, verify.Disordered}
	if !allowRepeats {
		bad = append(bad, verify.Repeated)
	}
	if against {
		bad = append(bad, verify.Extra)
	}
	var found []string
	for _, k := range bad {
		if n := r.Counts[k]; n > 0 {
			found = append(found, fmt.Sprintf("%d %s", n, words(k)))
		}
	}
	undecided := r.Counts[verify.Undecided]
	if undecided > 0 {
		found = append(found, fmt.Sprintf("%d %s", undecided, words(verify.Undecided)))
	}
	switch {
	case r.PositionError != "":
		code := fault.CodeVerifyDiffers
		if len(found) == 0 || len(found) == 1 && undecided > 0 {
			code = fault.CodeVerifyUndecided
		}
		return &fault.Error{Code: code, Exit: fault.ExitFailure, Found: strings.Join(append(found, "the connector cannot resume: "+r.PositionError), ", "),
			Fix: "Do not delete outbox rows: they may be the only copy of their events. Run `outboxd check` for the fix."}
	case len(found) == 0:
		return nil
	case len(found) == 1 && undecided > 0:
		return &fault.Error{Code: fault.CodeVerifyUndecided, Exit: fault.ExitFailure, Found: fmt.Sprintf("no difference was found, but whether %d events without a record are lost can't be known", undecided),
			Fix: "See the reason given with each. With outboxd running, `outboxd verify --wait` waits until it has caught up; a column created_at in the table lets it judge the rest."}
	}
	return &fault.Error{Code: fault.CodeVerifyDiffers, Exit: fault.ExitFailure, Found: "differences: " + strings.Join(found, ", "),
		Fix: "See docs/operations.md, verify_differs: what each kind may come from. --out FILE lists all of them."}
}

func words(k verify.Kind) string { return strings.ReplaceAll(string(k), "_", " ") }

// examples keeps the first ones for the screen and writes all to a file.
type examples struct {
	differences, others []verify.Example
	path                string // of the file; "" for none
	file                *bufio.Writer
}

// collect runs one comparison, whose examples replace those of an earlier one.
func (x *examples) collect(compare func() (verify.Report, error)) (verify.Report, error) {
	x.differences, x.others = nil, nil
	if x.path == "" {
		return compare()
	}
	file, err := os.OpenFile(x.path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return verify.Report{}, misuse("verify: --out: %v", err)
	}
	x.file = bufio.NewWriter(escaped(file))
	report, err := compare()
	return report, errors.Join(err, x.file.Flush(), file.Close())
}

// shown are differences first.
func (x *examples) shown() []verify.Example {
	return append(slices.Clip(x.differences), x.others[:min(len(x.others), shownExamples-len(x.differences))]...)
}

func (x *examples) add(e verify.Example) error {
	list := &x.others
	switch e.Kind {
	case verify.Missing, verify.Undecided, verify.Altered, verify.Disordered, verify.Repeated, verify.Suspect:
		list = &x.differences
	}
	if len(*list) < shownExamples {
		*list = append(*list, e)
	}
	if x.file == nil {
		return nil
	}
	line, err := json.Marshal(e)
	if err != nil {
		return fmt.Errorf("write an example: %w", err)
	}
	if _, err := x.file.Write(append(line, '\n')); err != nil {
		return fmt.Errorf("write an example: %w", err)
	}
	return nil
}

func verifyText(r verify.Report, shown []verify.Example, out string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "events    %d\nrecords   %d\nmatched   %d\n", r.Events, r.Records, r.Matched)
	for _, k := range []verify.Kind{verify.Missing, verify.Altered, verify.Disordered, verify.Repeated, verify.Undecided, verify.Suspect,
		verify.Pending, verify.Expired, verify.Compacted, verify.Parked, verify.Skipped, verify.Refused, verify.Extra} {
		if n := r.Counts[k]; n > 0 || k == verify.Missing || k == verify.Altered || k == verify.Disordered || k == verify.Repeated {
			fmt.Fprintf(&b, "%-12s %d\n", words(k), n)
		}
	}
	bases := make([]string, 0, len(r.Order))
	for by, n := range r.Order {
		bases = append(bases, fmt.Sprintf("%s (%d aggregates)", by, n))
	}
	slices.Sort(bases)
	if len(bases) > 0 {
		fmt.Fprintf(&b, "order judged by %s\n", strings.Join(bases, ", "))
	}
	if r.NoID > 0 {
		fmt.Fprintf(&b, "%d records have no id; --id says where it is\n", r.NoID)
	}
	for _, t := range r.NoTopic {
		fmt.Fprintf(&b, "topic %s does not exist\n", t)
	}
	if r.Unread != "" && r.Counts[verify.Missing] > 0 {
		fmt.Fprintf(&b, "%s can't be read: what is parked there counts as missing\n", r.Unread)
	}
	if r.Counts[verify.Pending] > 0 && !r.CaughtUp {
		b.WriteString("pending events are not in Kafka yet: before deleting rows, run outboxd verify --wait\n")
	}
	for _, t := range r.Open {
		fmt.Fprintf(&b, "%s ends in an open transaction: what is behind its begin is not seen\n", t)
	}
	var all int64
	for _, n := range r.Counts {
		all += n
	}
	for _, e := range shown {
		at := ""
		if e.Partition >= 0 {
			at = fmt.Sprintf(" at %d/%d", e.Partition, e.Offset)
		}
		fmt.Fprintf(&b, "  %-12s %s id %s%s %s\n", words(e.Kind), e.Topic, e.ID, at, e.Detail)
	}
	if rest := all - int64(len(shown)); rest > 0 && out == "" {
		fmt.Fprintf(&b, "  and %d more; --out FILE writes all\n", rest)
	}
	return b.String()
}

// when reads a time, or how long ago it was.
func when(text string, now time.Time) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	if d, err := time.ParseDuration(text); err == nil && d > 0 {
		return now.Add(-d), nil
	}
	for _, layout := range []string{time.RFC3339Nano, "2006-01-02T15:04:05", "2006-01-02 15:04:05", "2006-01-02"} {
		if t, err := time.Parse(layout, text); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("%q is no time such as 2026-11-30T12:00:00Z (UTC where it says nothing) and no duration such as 2h", text)
}
