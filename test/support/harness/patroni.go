package harness

import "testing"

// Patroni starts a Patroni cluster that only t uses, and returns its members, which are services like etcd. The cluster
// is discarded at the end of the test.
func Patroni(t testing.TB) (members []string) {
	t.Helper()
	s, err := startServer("patroni", RequireEnv(t, "OUTBOXD_TEST_POOL"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.discard(); err != nil {
			t.Error(err)
		}
	})
	services := []string{"etcd", "patroni1", "patroni2", "patroni3"}
	for _, service := range services {
		exclusive.set(t, service, s)
		Setenv(t, variable(service), s.variables[variable(service)])
	}
	return services[1:]
}
