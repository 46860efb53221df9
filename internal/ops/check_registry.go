package ops

import (
	"context"
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/preflight"
)

// checkRegistry checks the connection to the Schema Registry, if a table needs one.
func checkRegistry(ctx context.Context, c *config.Config) []preflight.Result {
	const id = "registry.reachable"
	if !c.UsesRegistry() {
		return nil
	}
	if err := components.Registry(c).Ping(ctx); err != nil {
		return []preflight.Result{preflight.Failed(id, err)}
	}
	return []preflight.Result{{Status: preflight.OK, ID: id, Found: fmt.Sprintf("the Schema Registry at %s responds", strings.Join(c.Registry.URLs, ", "))}}
}
