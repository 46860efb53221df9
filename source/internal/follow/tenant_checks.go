package follow

import (
	"fmt"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/tenant"
)

// CheckID is the id of the checks of tenants.
const CheckID = "table.tenants"

// RequireWithinLimit returns a fault if there are too many tenants.
func RequireWithinLimit(tenants int) error {
	if tenants <= tenant.Limit {
		return nil
	}
	return fault.New(fault.CodeConfig, fault.ExitConfig, nil,
		fmt.Sprintf("the patterns in OUTBOXD_TABLES match more than %d tables, the limit for one connector", tenant.Limit),
		fault.Risk("Nothing is lost."),
		fault.Do("Divide the tables between connectors with narrower patterns."))
}

// RequireAll returns the first obstacle to publishing all the tenants.
func RequireAll[T any](tenants []T, examine func(T) error) error {
	if err := RequireWithinLimit(len(tenants)); err != nil {
		return err
	}
	for _, t := range tenants {
		if err := examine(t); err != nil {
			return err
		}
	}
	return nil
}

// RequireUsableOrEmpty is like RequireAll, but tolerates an obstacle in an empty tenant, and returns such tenants. A
// recovery uses it, so that a tenant without rows to lose, such as one whose migration is unfinished, does not stop it.
func RequireUsableOrEmpty[T any](tenants []T, examine func(T) error, isEmpty func(T) bool) (unusable []T, _ error) {
	err := RequireAll(tenants, func(t T) error {
		err := examine(t)
		if fault.As(err) != nil && isEmpty(t) {
			unusable = append(unusable, t)
			return nil
		}
		return err
	})
	return unusable, err
}

const unmatchedFix = "If such tables exist, correct OUTBOXD_TABLES or grant SELECT on them."

// WarnOfUnmatched logs each pattern of s that matches none of the tenants. s is nil if there are no patterns.
func WarnOfUnmatched[T ~source.TableName](s *tenant.Selector, tenants []T, log *zap.Logger) {
	if s == nil {
		return
	}
	for _, pattern := range tenant.Unmatched(s, tenants) {
		log.Warn("no table matches a pattern in OUTBOXD_TABLES yet",
			zap.String("pattern", pattern), zap.String("fix", unmatchedFix))
	}
}

// CheckTenants reports the number of tenants, the patterns of s that match none, and each obstacle.
//
// An obstacle only keeps a tenant from being added, and does not affect one that is being published already. So it is a
// warning here. CheckWaiting makes it a failure for the tenants that have yet to be added.
func CheckTenants[T ~source.TableName](s *tenant.Selector, tenants []T, examine func(T) error) []preflight.Result {
	var results preflight.Results
	results.Add(CheckID, fmt.Sprintf("tables that match a pattern: %d of at most %d", len(tenants), tenant.Limit), nil)
	if unmatched := tenant.Unmatched(s, tenants); unmatched != nil {
		found := "no table that the user can see matches " + strings.Join(unmatched, " or ")
		results = append(results, preflight.Warn(CheckID, found, fault.Do(unmatchedFix)))
	}
	if err := RequireWithinLimit(len(tenants)); err != nil {
		return append(results, preflight.Of(preflight.StatusWarn, CheckID, err))
	}
	return append(results, obstacles(preflight.StatusWarn, tenants, examine)...)
}

// CheckWaiting returns a failure for each tenant that a start would have to add and cannot. The other tables would be
// published, but the instance would not be ready.
func CheckWaiting[T any](tenants []T, examine func(T) error) []preflight.Result {
	return obstacles(preflight.StatusFail, tenants, examine)
}

// obstacles returns a result with the status for each tenant that has a fault. Any other error ends the list.
func obstacles[T any](status preflight.Status, tenants []T, examine func(T) error) (results []preflight.Result) {
	for _, t := range tenants {
		err := examine(t)
		if fault.As(err) != nil {
			results = append(results, preflight.Of(status, CheckID, preflight.About(fmt.Sprint(t), err)))
		} else if err != nil {
			return append(results, preflight.Failed(CheckID, err))
		}
	}
	return results
}

// CheckNamesakes warns of tables that the operator may have forgotten. A namesake is a table that is not configured,
// but has the name and the columns of one that is, such as eu.outbox beside us.outbox. The arguments are the results of
// the source's search for namesakes.
func CheckNamesakes[T ~source.TableName](namesakes []T, err error) []preflight.Result {
	const id = "table.unconfigured"
	if err != nil {
		return []preflight.Result{preflight.Warn(id, err.Error(), fault.Do("Run outboxd check again."))}
	}
	if len(namesakes) == 0 {
		return nil
	}
	return []preflight.Result{preflight.Warn(id,
		"not in OUTBOXD_TABLES, but with the name and columns of an outbox table: "+tenant.Some(Names(namesakes)),
		fault.Do("Unless another connector publishes them, add them to OUTBOXD_TABLES, or use a pattern such as tenant_*.outbox."))}
}

// WithTenantOrderFix corrects the advice in the fault that says that a table's rows have no usable sort order. The
// usual advice offers OUTBOXD_START, which does not apply to a new tenant. Any other error is returned as it is.
func WithTenantOrderFix(err error) error {
	if !fault.Is(err, fault.CodeSnapshotOrder) {
		return err
	}
	f := *fault.As(err)
	f.SetFix(
		fault.Do("Its first rows must be read from the table."),
		fault.Do("Give it a primary key in the order of its events, or restart with OUTBOXD_SNAPSHOT_ORDER_BY set to that order."))
	return &f
}
