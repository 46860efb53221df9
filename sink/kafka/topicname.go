package kafka

// ValidTopicName reports whether Kafka accepts name as the name of a topic.
func ValidTopicName(name string) bool { return badTopic(name) == "" }
