package kafkaconn

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/internal/base/cmdline"
)

// Command returns the shell command that runs one of Kafka's tools against these brokers.
func (c Cluster) Command(tool string, args ...string) string {
	words := append([]string{tool, "--bootstrap-server", strings.Join(c.Brokers, ",")}, args...)
	for i, word := range words {
		words[i] = shellWord(word)
	}
	return strings.Join(words, " ")
}

// CreateCommand returns the shell command that creates the topic.
//
// Hosted clusters allow max.message.bytes, but may reject the other settings in s.Preferred, here called the tuning.
// If the service is known to do so, the command omits the tuning. Otherwise a command with tuning has the form A || B:
// like CreateTopic, it tries all settings first, and then only the required ones.
func (c Cluster) CreateCommand(s TopicSpec) string {
	untuned := s
	untuned.Preferred = maps.Clone(s.Preferred)
	maps.DeleteFunc(untuned.Preferred, func(name, _ string) bool { return name != "max.message.bytes" })
	hasTuning := len(untuned.Preferred) < len(s.Preferred)
	if !hasTuning || c.forbidsTuning() {
		return c.createCommand(untuned)
	}
	return c.createCommand(s) + " || " + c.createCommand(s.Minimal())
}

func (c Cluster) createCommand(s TopicSpec) string {
	args := []string{"--create", "--if-not-exists", "--topic", s.Name}
	if s.Partitions > 0 {
		args = append(args, "--partitions", strconv.Itoa(int(s.Partitions)))
	}
	if s.Replication > 0 {
		args = append(args, "--replication-factor", strconv.Itoa(int(s.Replication)))
	}
	for _, setting := range assignments(s.settings()) {
		args = append(args, "--config", setting)
	}
	return c.Command("kafka-topics.sh", args...)
}

// AlterCommand returns the shell command that changes settings of a topic, each as NAME=VALUE.
func (c Cluster) AlterCommand(topic string, settings ...string) string {
	return c.Command("kafka-configs.sh", "--alter", "--topic", topic, "--add-config", strings.Join(settings, ","))
}

// RepairCommand returns the shell command that applies the required settings to an existing topic.
func (c Cluster) RepairCommand(s TopicSpec) string {
	return c.AlterCommand(s.Name, assignments(s.Required)...)
}

// DeleteRecordsCommand returns the shell command that deletes a partition's records before an offset.
func (c Cluster) DeleteRecordsCommand(topic string, partition int32, before int64) string {
	// A topic's name has no character that Go and JSON quote differently.
	offsets := fmt.Sprintf(`{"version":1,"partitions":[{"topic":%q,"partition":%d,"offset":%d}]}`, topic, partition, before)
	return "echo " + shellWord(offsets) + " | " + c.Command("kafka-delete-records.sh", "--offset-json-file", "/dev/stdin")
}

// assignments returns the settings as NAME=VALUE, sorted by name.
func assignments(settings map[string]string) (all []string) {
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		all = append(all, name+"="+settings[name])
	}
	return all
}

// shellWord quotes s if a shell would not read it as one literal word.
func shellWord(s string) string {
	const literal = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.:=,@/"
	if s != "" && strings.Trim(s, literal) == "" {
		return s
	}
	return cmdline.ShellQuote(s)
}
