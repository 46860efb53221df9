package debezium

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
)

// Cutover describes a Postgres connector whose slot outboxd cannot read, because its plugin is not pgoutput.
// outboxd replaces it through a new slot; docs/migrate/debezium.md has the procedure.
type Cutover struct {
	Plugin string // the connector's plugin.name
	Slot   string // the connector's slot.name
}

// Settings returns the variables that select the new slot, for the outboxd connector called name.
// The slot does not get outboxd's default name, which follows the connector's, because Debezium's slot often has it.
func (c *Cutover) Settings(name string) []Setting {
	slot := cmp.Or(strings.ReplaceAll(name, "-", "_"), "outboxd") + "_pgoutput"
	return []Setting{
		{"OUTBOXD_POSTGRES_SLOT", slot},
		{"OUTBOXD_POSTGRES_PUBLICATION", slot},
		{"OUTBOXD_START", "resume"}, // a first start at the end of the WAL would skip what Debezium has not published
	}
}

// Steps returns the procedure for an operator. command is the import-debezium command line with its inputs, quoted for
// a shell. envFile is the env file's path, if it is known.
func (c *Cutover) Steps(command, envFile string) string {
	env := "--env-file " + cmdline.ShellQuote(cmp.Or(envFile, "outboxd.env"))
	const steps = `The connector uses %s, but outboxd reads only pgoutput and needs a new slot. The application can keep writing.
1. While the connector is running, create the publication and the new slot:
     %s %s --prepare
2. Let the connector catch up, then stop it (PUT /connectors/NAME/stop).
3. Take over its position. This checks that no event is missed, and drops its slot %q:
     %[2]s %[3]s --apply
4. Start outboxd. After a clean stop, only the connector's last transaction is duplicated:
     outboxd run %[3]s
`
	return fmt.Sprintf(steps, c.Plugin, command, env, c.Slot)
}

// CheckSlotUnshared fails if the connector captures other tables than outboxd's, which are in published. Their changes
// go through the same slot, and would no longer be published if it were dropped. An operator can consent by overriding
// the connector's table list with the --set flag of import-debezium.
func (i *Import) CheckSlotUnshared(published []config.Table) error {
	others := i.capture.otherTables(i.capture.tableList(), published)
	if others == "" {
		return nil
	}
	names := make([]string, len(published))
	for n, t := range published {
		names[n] = t.String()
	}
	return fault.New(fault.CodeConfig, fault.ExitConfig, nil,
		fmt.Sprintf("the cutover drops slot %q, but the connector also captures %s", i.Cutover.Slot, others),
		fault.Detail("Nothing was changed."),
		fault.Do("If other tables are still needed, move them to a connector with its own slot."),
		fault.Do("Then run this command with %s.", setFlag(i.capture.tableListOption(), strings.Join(names, ","))))
}

// SharedSlotWarning returns a warning that names the other tables, whose changes end when outboxd takes over the slot,
// or "" if there are none. It goes by the table list in the connector's file, so --set does not silence it.
func (i *Import) SharedSlotWarning(published []config.Table) string {
	others := i.capture.otherTables(i.capture.fileTableList, published)
	if others == "" || i.Kind != "postgres" {
		return ""
	}
	return fmt.Sprintf("The connector also captures %s. Those changes are no longer published, unless another connector with its own slot already reads them.", others)
}
