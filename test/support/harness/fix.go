package harness

import (
	"cmp"
	"regexp"
)

// These match commands in the running text of fault.Advice.String.
const (
	shellCommand = "`(?:outboxd |OUTBOXD_|kafka-|psql |chown |aws |gcloud |az |mysqladmin )(?:'[^']*'|[^`])*`"
	sqlStatement = `BEGIN|COMMIT|(?:ALTER|CALL|CREATE|DELETE|DO|DROP|FLUSH|GRANT|INSERT|LOCK|REVOKE|SELECT|SET|SHOW|UNLOCK|UPDATE|WITH) (?:'[^']*'|"[^"]*"|[^;])*`
)

var (
	oneShellCommand    = regexp.MustCompile(shellCommand)
	introducedCommands = regexp.MustCompile(`(?:[Rr]un|:) ((?:` + shellCommand + `(?:; )?)+)|(?m:^|[:;.] )(` + sqlStatement + `)(; -- .*)?`)
)

// CommandsIn returns the commands that a terminal shows for pasting, of a fix in a JSON log or status.
func CommandsIn(fix string) (commands []string) {
	for _, match := range introducedCommands.FindAllStringSubmatch(fix, -1) {
		shell, statement, comment := match[1], match[2], match[3]
		for _, quoted := range oneShellCommand.FindAllString(shell, -1) {
			commands = append(commands, quoted[1:len(quoted)-1])
		}
		if statement != "" {
			commands = append(commands, statement+cmp.Or(comment, ";"))
		}
	}
	return commands
}
