package kafkaconn

import "github.com/rcrowley/go-metrics"

// nopRegistry disables sarama's metrics. outboxd does not read them, and they cost memory
// per broker, topic and request type, and time per batch.
type nopRegistry struct{ metrics.Registry }

// GetOrRegister implements metrics.Registry.
func (r nopRegistry) GetOrRegister(name string, constructor any) any {
	switch constructor.(type) {
	case func() metrics.Meter:
		return metrics.NilMeter{}
	case func() metrics.Histogram:
		return metrics.NilHistogram{}
	case func() metrics.Counter:
		return metrics.NilCounter{}
	}
	return r.Registry.GetOrRegister(name, constructor)
}
