package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/app"
	"github.com/outboxd/outboxd/internal/cmdline"
)

func checkpointCommand(ctx context.Context, p *process, args []string) error {
	if len(args) == 0 || isHelp(args[0]) {
		f, _ := flags("checkpoint")
		return p.print(commandHelp(f))
	}
	verb, args := args[0], args[1:]
	ctx, cancel := p.brief(ctx)
	defer cancel()
	switch {
	case verb == "show":
		return showCheckpoint(ctx, p, args)
	case verb == "delete":
		return deleteCheckpoint(ctx, p, args)
	case verb == "copy":
		return copyCheckpoint(ctx, p, args)
	case verb == "set":
		return setCheckpoint(ctx, p, args)
	}
	return misuse("checkpoint %s: there is show, set, copy and delete", verb)
}

func showCheckpoint(ctx context.Context, p *process, args []string) error {
	f, envFile := flags("checkpoint show")
	asJSON := f.Bool("json", false, "as JSON")
	if err := p.parse(f, args); err != nil {
		return err
	}
	if err := p.load(*envFile); err != nil {
		return err
	}
	c, saved, err := app.ShowCheckpoint(ctx, p.cfg, p.log)
	if err != nil {
		return err
	}
	switch {
	case *asJSON && !saved:
		return p.printJSON(nil)
	case *asJSON:
		return p.printJSON(checkpointJSON(c, p.cfg.Checkpoint.String()))
	}
	return p.print(checkpointText(c, saved, p.cfg.Checkpoint.String()))
}

func checkpointJSON(c checkpoint.Checkpoint, store string) map[string]any {
	return map[string]any{"name": c.Name, "position": c.Position, "intent": c.Intent(), "savedAt": c.SavedAt, "store": store, "parked": c.Parked, "refused": c.Refused, "paused": c.Paused}
}

func checkpointText(c checkpoint.Checkpoint, saved bool, store string) string {
	if !saved {
		return fmt.Sprintf("nothing was ever saved in %s\n", store)
	}
	position := string(c.Position)
	if c.Intent() {
		position = "none: a first start was begun and not finished"
	}
	text := fmt.Sprintf("name      %s\nposition  %s\nsaved at  %s\nstore     %s\n", c.Name, position, c.SavedAt.Format(time.RFC3339Nano), store)
	if r := c.Refused; r != nil && r.Behind != "" {
		text += fmt.Sprintf("refused   what stands at %s of the log, of %s: %s\n", r.ID, r.Table, r.Reason)
	} else if r != nil {
		text += fmt.Sprintf("refused   event %q of %s, row %d of transaction %s: %s\n", cmdline.EventID(r.ID), r.Table, r.Row, r.Tx, r.Reason)
	}
	if p := c.Paused; p != nil {
		text += fmt.Sprintf("paused    by %s since %s, until outboxd resume: %s\n", p.By, p.At.Format(time.RFC3339), p.Why)
	}
	if n := len(c.Parked); n > 0 {
		text += fmt.Sprintf("parked    %s\n", count(n, "entry"))
	}
	return text
}

func copyCheckpoint(ctx context.Context, p *process, args []string) error {
	f, envFile := flags("checkpoint copy")
	where := f.String("to", "", "the `STORE` to copy to, kafka:TOPIC or file:PATH")
	reason := f.String("reason", "", "`TEXT` for the audit line")
	yes := f.Bool("yes", false, "ask nothing, and replace another position that is there")
	asJSON := f.Bool("json", false, "as JSON")
	if err := p.parse(f, args); err != nil {
		return err
	}
	if *where == "" {
		return misuse("checkpoint copy: give --to kafka:TOPIC or --to file:PATH")
	}
	if err := p.load(*envFile); err != nil {
		return err
	}
	p.loud()
	to, err := p.cfg.WithCheckpoint(*where)
	if err != nil {
		return misuse("checkpoint copy: --to %s %v", *where, err)
	}
	if !*yes && p.terminal {
		if err := p.confirm(fmt.Sprintf("Copy the checkpoint of %q from %s to %s?", p.cfg.Name, p.cfg.Checkpoint, to.Checkpoint)); err != nil {
			return err
		}
	}
	c, copied, err := app.CopyCheckpoint(ctx, p.cfg, to, *yes, *reason, p.log)
	if err != nil {
		return err
	}
	if *asJSON {
		return p.printJSON(checkpointJSON(c, to.Checkpoint.String()))
	}
	done := "is there already"
	if copied {
		done = "copied"
	}
	return p.print(checkpointText(c, true, to.Checkpoint.String()) +
		fmt.Sprintf("%s; set OUTBOXD_CHECKPOINT=%s for the next start, the one in %s stays and gets older\n", done, to.Checkpoint, p.cfg.Checkpoint))
}

func setCheckpoint(ctx context.Context, p *process, args []string) error {
	f, envFile := flags("checkpoint set")
	where := f.String("to", "", "the `POSITION`: as checkpoint show prints it, for Postgres an LSN, slot or current, for MySQL and MariaDB a set of GTIDs, FILE:OFFSET or oldest")
	reason := f.String("reason", "", "`TEXT` for the audit line")
	yes := f.Bool("yes", false, "ask nothing")
	asJSON := f.Bool("json", false, "as JSON")
	if err := p.parse(f, args); err != nil {
		return err
	}
	if *where == "" {
		return misuse("checkpoint set: give --to POSITION")
	}
	if err := p.load(*envFile); err != nil {
		return err
	}
	p.loud()
	if err := p.agreed(*yes, "checkpoint set", fmt.Sprintf("Let %q go on from %s? What was committed before it is not published any more.", p.cfg.Name, *where)); err != nil {
		return err
	}
	c, err := app.SetCheckpoint(ctx, p.cfg, *where, *reason, p.log)
	if err != nil {
		return err
	}
	if *asJSON {
		return p.printJSON(checkpointJSON(c, p.cfg.Checkpoint.String()))
	}
	return p.print(checkpointText(c, true, p.cfg.Checkpoint.String()))
}

func deleteCheckpoint(ctx context.Context, p *process, args []string) error {
	f, envFile := flags("checkpoint delete")
	parked := f.Bool("parked", false, "forget what is parked too: its events stay in the dead-letter topic")
	reason := f.String("reason", "", "`TEXT` for the audit line")
	yes := f.Bool("yes", false, "ask nothing")
	asJSON := f.Bool("json", false, "as JSON")
	if err := p.parse(f, args); err != nil {
		return err
	}
	if err := p.load(*envFile); err != nil {
		return err
	}
	p.loud()
	what := "checkpoint"
	if *parked {
		what = "checkpoint and all that is parked"
	}
	if err := p.agreed(*yes, "checkpoint delete", fmt.Sprintf("Delete the %s of %q in %s? The next start is then a first start.", what, p.cfg.Name, p.cfg.Checkpoint)); err != nil {
		return err
	}
	if err := app.DeleteCheckpoint(ctx, p.cfg, *parked, *reason, p.log); err != nil {
		return err
	}
	if *asJSON {
		return p.printJSON(map[string]any{"name": p.cfg.Name, "store": p.cfg.Checkpoint.String(), "deleted": true})
	}
	return p.print(fmt.Sprintf("the checkpoint of %q is deleted\n", p.cfg.Name))
}

// agreed asks unless yes was given; a command that nobody can answer for does nothing.
func (p *process) agreed(yes bool, command, question string) error {
	switch {
	case yes:
		return nil
	case !p.terminal:
		return misuse("%s asks for confirmation and there is no terminal: give --yes", command)
	}
	return p.confirm(question)
}

// confirm asks on the terminal; anything but yes is a no, and so is a signal.
func (p *process) confirm(question string) error {
	if _, err := fmt.Fprintf(escaped(p.stderr), "%s [yes/no] ", question); err != nil {
		return fmt.Errorf("ask: %w", err)
	}
	typed, failed := make(chan string, 1), make(chan error, 1)
	go func() { // nothing ends a read from a terminal but the process
		answer, err := bufio.NewReader(p.stdin).ReadString('\n')
		if err != nil && err != io.EOF {
			failed <- err
			return
		}
		typed <- answer
	}()
	select {
	case answer := <-typed:
		if a := strings.ToLower(strings.TrimSpace(answer)); a == "yes" || a == "y" {
			return nil
		}
	case err := <-failed:
		return fmt.Errorf("read answer: %w", err)
	case <-p.stop:
	}
	return misuse("not confirmed, nothing was done")
}
