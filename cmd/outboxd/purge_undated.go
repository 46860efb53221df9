package main

import (
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/accounting/purge"
	"github.com/outboxd/outboxd/internal/base/display"
)

// adviseOnUndated returns the steps for the rows without a creation time, or "". With --json, it also logs them.
func (p *process) adviseOnUndated(results []*purge.TableResult) string {
	var commands []string
	for _, r := range results {
		if r.Undated != nil {
			commands = append(commands, r.UndatedCommand)
		}
	}
	if len(commands) == 0 {
		return ""
	}
	fix := p.addEnvFile(purge.UndatedFix(commands...))
	if p.json {
		p.log.Warn("some rows are not purged, because they have no creation time", zap.Stringer("fix", fix))
	}
	return display.Format(fix.Fix)
}
