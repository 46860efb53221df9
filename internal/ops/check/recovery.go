package check

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/recovery"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/ops"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
)

const (
	recoveryCheck   = "table.recovery"
	recoverySetting = "OUTBOXD_ON_LOST_POSITION=recover"
)

var recoverableFix = fault.Run("With "+recoverySetting+", `outboxd run` attempts the recovery. To see the gap, run:", "outboxd recover --dry-run")

// checkRecovery says whether outboxd could recover by itself if its position were lost. Unless automatic recovery is
// enabled, the answer is only advice and gets less time. earlier are the results of the other checks.
func checkRecovery(ctx context.Context, p *wiring.Parts, start newStart, earlier []preflight.Result) []preflight.Result {
	started, added := start.withoutAdded()
	notExamined := ""
	if len(added) > 0 {
		notExamined = "not examined until the connector has started on it: " + strings.Join(added, ", ")
		if len(started.Tables) == 0 {
			return []preflight.Result{preflight.Caveat(recoveryCheck, notExamined)}
		}
		p = p.For(started)
	}

	limits := recovery.ForecastOptions{ScanBytes: 64 << 20, DryRunTime: 5 * time.Second}
	if p.RecoversAutomatically() {
		limits = recovery.ForecastOptions{ScanBytes: 512 << 20, DryRunTime: 30 * time.Second}
	}
	ctx, cancel := context.WithTimeout(ctx, limits.DryRunTime+command.Timeout)
	defer cancel()
	forecast, err := ops.PredictRecovery(ctx, p, limits)
	if err != nil {
		forecast.Obstacles = append(forecast.Obstacles, recovery.Obstacle{
			Found:  "the examination failed: " + err.Error(),
			Advice: fault.Do("Run `outboxd check` again."),
		})
	}

	var results []preflight.Result
	for _, obstacle := range forecast.Obstacles {
		results = append(results, obstacleResult(p.Config, obstacle))
	}
	if slow := forecast.Slow; slow.Found != "" && p.RecoversAutomatically() {
		results = append(results, preflight.Caveat(recoveryCheck, "an automatic recovery would be slow: "+slow.Found, slow.Advice))
	}
	// If the position is lost already, give no reassurance: only comparing the tables with Kafka can show that every
	// missing event will be published.
	if len(results) > 0 || slices.ContainsFunc(earlier, isRecoverable) {
		return results
	}

	found := "nothing was found that would stop an automatic recovery"
	if forecast.Unfinished {
		found += ", but the tables or topics are too large for a whole dry run; `outboxd verify` compares them all"
	}
	if notExamined != "" {
		found += "; " + notExamined
	}
	if !p.RecoversAutomatically() {
		found += ". If the application does not delete undelivered rows, set " + recoverySetting
	}
	if forecast.Unfinished || notExamined != "" {
		return []preflight.Result{preflight.Caveat(recoveryCheck, found)}
	}
	return []preflight.Result{preflight.OK(recoveryCheck, found)}
}

// obstacleResult describes an obstacle to an automatic recovery. Unless such recovery is enabled, it is only a caveat.
func obstacleResult(c *config.Config, obstacle recovery.Obstacle) preflight.Result {
	if obstacle.Unexamined {
		return preflight.Caveat(recoveryCheck, obstacle.Found, obstacle.Advice)
	}
	status := preflight.StatusWarn
	found := recoverySetting + " may not work: " + obstacle.Found
	if obstacle.Certain {
		status = preflight.StatusFail
		found = recoverySetting + " would not work: " + obstacle.Found
	}
	if !c.RecoversAutomatically() {
		return preflight.Caveat(recoveryCheck, "a lost position stops outboxd, and "+found, obstacle.Advice)
	}
	return preflight.New(status, recoveryCheck, found, obstacle.Advice)
}

// asRecoverable turns a failure that an automatic recovery repairs into a warning. A deployment may start outboxd only
// if `outboxd check` passes, and the failure would then prevent that recovery.
func asRecoverable(r preflight.Result) preflight.Result {
	r.Status = preflight.StatusWarn
	return withFix(r, recoverableFix)
}

// isRecoverable reports whether r is a result of asRecoverable, which is the only way for these faults not to fail.
func isRecoverable(r preflight.Result) bool {
	return (r.ID == slotCheck || r.ID == checkpointCheck) && r.Status == preflight.StatusWarn && fault.As(r.Err) != nil
}
