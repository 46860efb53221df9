package login

import (
	"strings"

	"github.com/outboxd/outboxd/fault"
)

// AboutURL adapts the error of a connection that used OUTBOXD_SETUP_URL or OUTBOXD_MAINTENANCE_URL. Connection errors
// are written for OUTBOXD_SOURCE_URL and its related variables, so it replaces those names in the text. purpose is
// "setup" or "maintenance".
func AboutURL(purpose string, err error) error {
	f := fault.As(err)
	if f == nil {
		return err
	}
	variable := "OUTBOXD_" + strings.ToUpper(purpose) + "_URL"
	names := strings.NewReplacer(
		"OUTBOXD_SOURCE_URL or OUTBOXD_SOURCE_USER", variable,
		"OUTBOXD_SOURCE_URL, or OUTBOXD_SOURCE_USER and OUTBOXD_SOURCE_PASSWORD", variable,
		"OUTBOXD_SOURCE_URL", variable,
		"OUTBOXD_SOURCE_USER", "the user in "+variable,
		"OUTBOXD_SOURCE_PASSWORD", variable,
		"source URL", purpose+" URL")
	rewritten := *f
	rewritten.Advice = f.Advice.Map(names.Replace)
	return &rewritten
}
