package kafkaconn

import "github.com/rcrowley/go-metrics"

// unmeasured is a registry of metrics that measure nothing. Nobody reads sarama's,
// and they take memory for each broker, topic and kind of request, and time for each batch.
type unmeasured struct{ metrics.Registry }

// GetOrRegister implements metrics.Registry. make is what would make the metric.
func (u unmeasured) GetOrRegister(name string, make any) any {
	switch make.(type) {
	case func() metrics.Meter:
		return metrics.NilMeter{}
	case func() metrics.Histogram:
		return metrics.NilHistogram{}
	case func() metrics.Counter:
		return metrics.NilCounter{}
	}
	return u.Registry.GetOrRegister(name, make)
}
