package main

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/internal/app"
	"github.com/outboxd/outboxd/internal/cmdline"
)

func parkedCommand(ctx context.Context, p *process, args []string) error {
	if len(args) == 0 || isHelp(args[0]) {
		f, _ := flags("parked")
		return p.print(commandHelp(f))
	}
	verb, args := args[0], args[1:]
	switch verb {
	case "list":
		return listParked(ctx, p, args)
	case "show":
		return showParked(ctx, p, args)
	case "release":
		return releaseParked(ctx, p, args)
	case "drop":
		return dropParked(ctx, p, args)
	}
	return misuse("parked %s: there is list, show, release and drop", verb)
}

// operand takes what stands before the flags.
func operand(args []string) (string, []string) {
	if len(args) == 0 || strings.HasPrefix(args[0], "-") {
		return "", args
	}
	return args[0], args[1:]
}

func listParked(ctx context.Context, p *process, args []string) error {
	f, envFile := flags("parked list")
	asJSON := f.Bool("json", false, "as JSON")
	if err := p.parse(f, args); err != nil {
		return err
	}
	if err := p.load(*envFile); err != nil {
		return err
	}
	list, err := p.parked(ctx)
	if err != nil {
		return err
	}
	if *asJSON {
		return p.printJSON(list)
	}
	if len(list) == 0 {
		return p.print("nothing is parked\n")
	}
	var b strings.Builder
	for _, e := range list {
		b.WriteString(entryText(e))
	}
	return p.print(b.String())
}

func (p *process) parked(ctx context.Context) (list []app.ParkedEntry, err error) {
	ctx, cancel := p.brief(ctx)
	defer cancel()
	err = p.inquire(ctx, "parked-list", nil, &list)
	return list, err
}

func entryText(e app.ParkedEntry) string {
	return fmt.Sprintf("%s\n  %s, since %s: event %q of %s was refused: %s: %s\n",
		e.ID, count(e.Events, "event"), e.Since.Format(time.RFC3339), cmdline.EventID(e.Event), e.Table, e.Reason, e.Detail)
}

func showParked(ctx context.Context, p *process, args []string) error {
	f, envFile := flags("parked show")
	asJSON := f.Bool("json", false, "as JSON")
	payload := f.Bool("show-payload", false, "headers' values and payloads too, where OUTBOXD_HTTP_SHOW_PAYLOADS allows it")
	id, args := operand(args)
	if err := p.parse(f, args); err != nil {
		return err
	}
	if id == "" {
		return misuse("parked show: give the ID that parked list shows, before the flags")
	}
	if err := p.load(*envFile); err != nil {
		return err
	}
	ctx, cancel := p.brief(ctx)
	defer cancel()
	query := url.Values{"id": {id}}
	if *payload {
		query.Set("payload", "true")
	}
	var s app.ParkedShown
	if err := p.inquire(ctx, "parked-show", query, &s); err != nil {
		return err
	}
	if *asJSON {
		return p.printJSON(s)
	}
	var b strings.Builder
	b.WriteString(entryText(s.ParkedEntry))
	for _, l := range s.Letters {
		fmt.Fprintf(&b, "  event %q, committed %s at %s, %d bytes", cmdline.EventID(l.ID), l.CommitAt.Format(time.RFC3339), l.Position, l.Bytes)
		if l.Behind != "" {
			fmt.Fprintf(&b, ", waits behind %q", l.Behind)
		}
		b.WriteByte('\n')
		if l.Value != "" {
			fmt.Fprintf(&b, "    %s\n", l.Value)
		}
	}
	if len(s.Letters) < s.Events {
		fmt.Fprintf(&b, "  and %d more\n", s.Events-len(s.Letters))
	}
	return p.print(b.String())
}

func releaseParked(ctx context.Context, p *process, args []string) error {
	f, envFile := flags("parked release")
	all := f.Bool("all", false, "everything that is parked")
	skip := f.String("skip", "", "`EVENT`, the id of the first that waits there, to be left out; takes a --reason")
	reason := f.String("reason", "", "`TEXT` for the audit line")
	yes := f.Bool("yes", false, "ask nothing")
	asJSON := f.Bool("json", false, "as JSON")
	id, args := operand(args)
	if err := p.parse(f, args); err != nil {
		return err
	}
	switch {
	case *all == (id != ""):
		return misuse("parked release: give the ID that parked list shows, before the flags, or --all")
	case *skip != "" && (*all || *reason == ""):
		return misuse("parked release: --skip takes one ID, and --reason TEXT")
	}
	if err := p.load(*envFile); err != nil {
		return err
	}
	ids, what := []string{id}, fmt.Sprintf("what is parked as %q", id)
	if *all {
		list, err := p.parked(ctx)
		if err != nil {
			return err
		}
		ids = nil
		for _, e := range slices.Backward(list) { // aggregates before their topic: what waits of them on their own is older
			ids = append(ids, e.ID)
		}
		what = fmt.Sprintf("all that is parked (%s)", count(len(ids), "entry"))
	}
	if *skip != "" {
		what += fmt.Sprintf(" but the event %q", *skip)
	}
	if err := p.agreed(*yes, "parked release", fmt.Sprintf("Publish %s again?", what)); err != nil {
		return err
	}
	return p.eachParked(ctx, "parked-release", ids, *skip, *reason, *asJSON, "%s: %s sent, later ones pass\n")
}

func dropParked(ctx context.Context, p *process, args []string) error {
	f, envFile := flags("parked drop")
	reason := f.String("reason", "", "`TEXT` for the audit line; required")
	yes := f.Bool("yes", false, "ask nothing")
	asJSON := f.Bool("json", false, "as JSON")
	id, args := operand(args)
	if err := p.parse(f, args); err != nil {
		return err
	}
	if id == "" || *reason == "" {
		return misuse("parked drop: give the ID that parked list shows, before the flags, and --reason TEXT")
	}
	if err := p.load(*envFile); err != nil {
		return err
	}
	if err := p.agreed(*yes, "parked drop", fmt.Sprintf("Forget %q? Its events stay in the dead-letter topic alone; later ones are published.", id)); err != nil {
		return err
	}
	return p.eachParked(ctx, "parked-drop", []string{id}, "", *reason, *asJSON, "%s: forgotten with %s, later ones pass\n")
}

// eachParked has the running instance do something with each entry, and goes on behind one that fails, but not after a signal.
func (p *process) eachParked(ctx context.Context, action string, ids []string, skip, reason string, asJSON bool, line string) error {
	ctx, cancel := p.brief(ctx)
	defer cancel()
	done := []app.ParkedDone{}
	var failed error
	for _, id := range ids {
		var d app.ParkedDone
		if err := p.tell(ctx, action, reason, app.ParkedArguments{ID: id, Skip: skip}, &d); err != nil {
			if failed == nil {
				failed = err
			} else {
				p.log.Error(err.Error())
			}
			if ctx.Err() != nil {
				break
			}
			continue
		}
		done = append(done, d)
		if !asJSON {
			if err := p.print(fmt.Sprintf(line, d.ID, count(d.Events, "event"))); err != nil {
				return err
			}
		}
	}
	if asJSON {
		if err := p.printJSON(done); err != nil {
			return err
		}
	}
	return failed
}

func count(n int, what string) string {
	switch {
	case n == 1:
		return "1 " + what
	case strings.HasSuffix(what, "y"):
		return fmt.Sprintf("%d %sies", n, strings.TrimSuffix(what, "y"))
	}
	return fmt.Sprintf("%d %ss", n, what)
}
