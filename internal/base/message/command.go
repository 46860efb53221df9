package message

import (
	"regexp"
	"strings"
)

const backtick = "`" // also quotes MySQL's identifiers

var (
	// sqlStart matches the start of an SQL statement. It looks beyond the first keyword, which a sentence may mention
	// too.
	sqlStart = regexp.MustCompile(`^(?:` +
		`(?:BEGIN|COMMIT)(?:;|$)` +
		`|(?:ALTER|CREATE|DROP|SET|FLUSH|INSERT|LOCK|SHOW|REVOKE) [A-Z]{2}` +
		`|(?:SELECT|CALL|UPDATE) [a-z*"` + backtick + `]` +
		`|GRANT (?:[A-Z"` + backtick + `]|\w+ TO ))`)
	// toolStart matches the commands of other programs. No sentence begins like that.
	toolStart = regexp.MustCompile(`^(?:kafka-[a-z-]+\.sh |chown --|aws (?:rds|sso) |gcloud sql ` +
		`|az (?:mysql|postgres) |mysqladmin |psql ')`)
	// ownStart matches outboxd's commands, which need backticks because sentences begin with "outboxd" too.
	ownStart = regexp.MustCompile(`^(?:outboxd [a-z]|OUTBOXD_[A-Z_]+=.* outboxd [a-z])`)
)

// proseWords show that a sentence goes on after a command. The keywords of our SQL are in upper case.
var proseWords = []string{
	" and ", " or ", " the ", " then ", " if ", " it ", " is ", " as ", " for ", " to ", " in ", " on ",
	" until ",
}

// IsSQL reports whether a command of a Step is for the database, not for a shell.
func IsSQL(command string) bool { return sqlStart.MatchString(command) }

// cutCommand returns the command with which text begins, and the text after it. command is empty if there is none.
func cutCommand(text string) (command, after string) {
	switch {
	case strings.HasPrefix(text, "`"):
		command, after = cutBackticks(text)
	case sqlStart.MatchString(text):
		command, after = cutBare(text, " -- ")
	case toolStart.MatchString(text):
		command, after = cutBare(text, " # ")
	}

	_, _, isTemplate := cutOutsideQuotes(command, "…") // a command with a gap cannot be pasted
	switch {
	case isTemplate:
		return "", text
	case sqlStart.MatchString(command):
		return terminated(command), after
	case toolStart.MatchString(command), ownStart.MatchString(command):
		return command, after
	}
	return "", text
}

// cutBackticks returns the text between the backtick at the start and the one that closes it. Quoted words and MySQL's
// identifiers in between may have backticks of their own.
func cutBackticks(text string) (inside, after string) {
	for i := 1; i < len(text); i = skipQuoted(text, i) {
		opensIdentifier := strings.ContainsRune(" .(@", rune(text[i-1])) // as in ON `shop`.`outbox`
		if text[i] == '`' && !opensIdentifier {
			return text[1:i], text[i+1:]
		}
	}
	return "", text
}

// cutBare returns a command that is not in backticks. The command ends where the sentence or its clause does. If a
// comment follows, the command includes it, up to the end of the line. comment is " -- " for SQL and " # " for a shell.
func cutBare(text, comment string) (command, after string) {
	commandEnds := []string{";" + comment, comment, ";", ". ", "\n", ", then ", ", and ", ", or "}
	end, separator := indexOutside(text, skipEnclosed, commandEnds...)
	if _, word := indexOutside(text[:end], skipQuoted, proseWords...); word != "" {
		return "", text // where the command ends is unknown, and half a sentence must not be pasted
	}
	if strings.HasSuffix(separator, comment) {
		line, _, _ := strings.Cut(text[end:], "\n")
		end += len(line)
		return text[:end], text[end:]
	}
	return strings.TrimSuffix(text[:end], "."), text[end:]
}

// terminated adds the semicolon without which a client does not run a pasted statement.
func terminated(statement string) string {
	if _, _, found := cutOutsideQuotes(statement, ";"); found {
		return statement
	}
	return statement + ";"
}
