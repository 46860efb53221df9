package harness

import (
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
)

var kafkaCommand = regexp.MustCompile("kafka-[a-z]+\\.sh --bootstrap-server [^`\n]*")

// KafkaCommands returns the Kafka commands in a text. Each ends at a backtick or with its line.
func KafkaCommands(text string) []string { return kafkaCommand.FindAllString(text, -1) }

// RunKafkaFix runs the only Kafka command in a fix, and returns its output.
func RunKafkaFix(t testing.TB, fix string) string {
	t.Helper()
	commands := KafkaCommands(fix)
	if len(commands) != 1 {
		t.Fatalf("want one Kafka command in the fix: %s", fix)
	}
	return RunKafkaCommand(t, commands[0])
}

// RunKafkaCommand runs a printed command in a shell, with Kafka's own tools, and returns its output.
func RunKafkaCommand(t testing.TB, command string) string {
	t.Helper()
	var script strings.Builder
	tools := map[string]string{
		"kafka-acls.sh":             "AclCommand",
		"kafka-configs.sh":          "ConfigCommand",
		"kafka-console-consumer.sh": "consumer.ConsoleConsumer",
		"kafka-delete-records.sh":   "DeleteRecordsCommand",
		"kafka-topics.sh":           "TopicCommand",
		"kafka-transactions.sh":     "TransactionsCommand",
	}
	// Each script's name becomes a shell function that runs its Java class.
	for name, class := range tools {
		fmt.Fprintf(&script, "%s() { java -Xmx128m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:SharedArchiveFile='%s' -cp '%s/*' %s \"$@\"; }\n",
			name, RequireEnv(t, "OUTBOXD_TEST_KAFKA_CLASSES"), RequireEnv(t, "OUTBOXD_TEST_KAFKA_LIBS"), toolClass(t, class))
	}
	shell := exec.CommandContext(t.Context(), "bash", "-c", script.String()+command)
	// The tools give up after 30 s. Linux can share processors by session, so in their own they do not starve behind
	// the tests.
	shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	out, err := shell.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", command, err, out)
	}
	return string(out)
}

// toolClass returns the full name of a tool's class in the Kafka version under test.
func toolClass(t testing.TB, class string) string {
	t.Helper()
	version := RequireEnv(t, "OUTBOXD_TEST_KAFKA_VERSION")
	writtenInScala := map[string][]string{
		"2.8": {"AclCommand", "ConfigCommand", "DeleteRecordsCommand", "TopicCommand", "consumer.ConsoleConsumer"},
		"3.5": {"AclCommand", "ConfigCommand", "DeleteRecordsCommand", "TopicCommand", "consumer.ConsoleConsumer"},
		"3.9": {"AclCommand", "ConfigCommand"},
	}
	if slices.Contains(writtenInScala[version], class) {
		return "kafka.admin." + class
	}
	return "org.apache.kafka.tools." + class
}
