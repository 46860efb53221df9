package kafkaconn

import (
	"net"
	"testing"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
)

// A wrong port in the settings may lead to another server.
func TestOnlyABrokersResponseEndsAnOutage(t *testing.T) {
	withAPIs := func(keys ...sarama.ApiVersionsResponseKey) string {
		server := sarama.NewMockBroker(t, 1)
		t.Cleanup(server.Close)
		server.SetHandlerByMap(map[string]sarama.MockResponse{"ApiVersionsRequest": sarama.NewMockApiVersionsResponse(t).SetApiKeys(keys)})
		return server.Addr()
	}
	versions := sarama.ApiVersionsResponseKey{ApiKey: apiVersions, MaxVersion: 4}
	broker, controller := withAPIs(versions, sarama.ApiVersionsResponseKey{ApiKey: apiProduce, MaxVersion: 7}), withAPIs(versions)

	database, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, "listen", err)
	defer database.Close()
	go func() {
		for c, err := database.Accept(); err == nil; c, err = database.Accept() {
			_, _ = c.Write([]byte("I\x00\x00\x00\x0a9.4.0\x00 is how MySQL greets"))
			t.Cleanup(func() { _ = c.Close() })
		}
	}()

	for name, c := range map[string]struct {
		addresses []string
		outage    bool
	}{
		"a broker":                     {[]string{broker}, false},
		"a KRaft controller":           {[]string{controller}, true},
		"a database":                   {[]string{database.Addr().String()}, true},
		"a broker beside a controller": {[]string{controller, broker}, false},
	} {
		m := Cluster{Brokers: c.addresses}.NewMonitor(t.Context())
		m.Check()
		m.Close()
		expect.Equal(t, "outage with "+name, m.Outage() != nil, c.outage)
	}
}
