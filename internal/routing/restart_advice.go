package routing

import (
	"errors"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/client/schemaregistry"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

// schemaReasons are the rejections that a change in the Schema Registry can end.
var schemaReasons = []string{schemaregistry.ReasonMismatch, schemaregistry.ReasonUnknownSubject, schemaregistry.ReasonBadSchema}

// WithRestartAdvice returns route with the advice of a running instance. The router's fixes change a variable, which a
// retry or a release does not see before a restart.
func WithRestartAdvice(route RouteFunc) RouteFunc {
	return func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
		routed, err := route(rows, dst)
		if refusal, ok := errors.AsType[*sink.Refusal](err); ok {
			restart := cmdline.RestartFix
			if slices.Contains(schemaReasons, refusal.Reason) {
				restart = fault.Do("If you change a variable, restart outboxd, and any standby.")
			}
			fix := fault.Join(refusal.FullAdvice(), restart)
			refusal.Fix, refusal.Advice = "", fix
		}
		return routed, err
	}
}
