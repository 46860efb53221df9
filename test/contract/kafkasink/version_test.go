package kafkasink

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Open fails, naming the API, if the broker lacks one. A version newer than the tested ones causes one warning.
func TestRejectsOldBrokersAndWarnsAboutUntestedOnes(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name        string
		versions    *kversion.Versions
		compression string
		refused     string // API
		warned      bool
	}{
		{"0.10.2", kversion.V0_10_2(), "", "Produce", false},
		{"2.0 and zstd", kversion.V2_0_0(), "zstd", "Produce", false},
		{"2.0", kversion.V2_0_0(), "", "", false}, // reports no metadata.version
		{"2.8", kversion.V2_8_0(), "", "", false},
		{"3.5", kversion.V3_5_0(), "", "", false},
		{"3.8", kversion.V3_8_0(), "", "", false},
		{"3.9", kversion.V3_9_0(), "", "", false},
		{"4.0", kversion.V4_0_0(), "", "", false},
		{"a future version", kversion.V4_0_0(), "", "", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			cluster := fake(t, kfake.MaxVersions(c.versions))
			if c.warned {
				reportMetadataVersion(cluster, c.versions, 1000)
			}
			log, logged := captureLog()
			cfg := kafka.Config{Brokers: cluster.ListenAddrs(), Compression: c.compression}
			s, err := kafka.Open(testContext(t), cfg, log)
			if err == nil {
				a := newResults()
				a.publish(t.Context(), s, numbered(topic, 0, 100))
				a.wantDelivered(t)
				if err := s.Close(testContext(t)); err != nil {
					t.Fatal(err)
				}
			}
			f := fault.As(err)
			switch {
			case c.refused == "" && err != nil:
				t.Fatal(err)
			case c.refused != "" && (f == nil || f.Exit != fault.ExitConfig || !strings.Contains(f.Summary(), c.refused)):
				t.Fatalf("Open: %v", err)
			}
			warnings := 0
			for len(logged) > 0 {
				if line := <-logged; strings.Contains(line, "not tested") {
					warnings++
				}
			}
			if warned := warnings == 1; warned != c.warned || warnings > 1 {
				t.Errorf("%d warnings", warnings)
			}
			want := preflight.StatusOK
			if c.refused != "" {
				want = preflight.StatusFail
			} else if c.warned {
				want = preflight.StatusWarn
			}
			results := kafka.Check(testContext(t), cfg)
			if r := results[len(results)-1]; r.ID != "kafka.version" || r.Status != want {
				t.Errorf("Check returned %+v", r)
			}
		})
	}
}

// reportMetadataVersion makes the cluster report the APIs of versions, and metadata.version up to highest.
func reportMetadataVersion(cluster *kfake.Cluster, versions *kversion.Versions, highest int16) {
	cluster.ControlKey(kmsg.ApiVersions.Int16(), func(request kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		response := request.ResponseKind().(*kmsg.ApiVersionsResponse)
		versions.EachMaxKeyVersion(func(key, version int16) {
			response.ApiKeys = append(response.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: key, MaxVersion: version})
		})
		response.SupportedFeatures = []kmsg.ApiVersionsResponseSupportedFeature{{Name: "metadata.version", MinVersion: 1, MaxVersion: highest}}
		return response, nil, true
	})
}

func TestNoWarningForTestedVersion(t *testing.T) {
	t.Parallel()
	log, logged := captureLog()
	s := open(t, kafka.Config{Brokers: harness.Brokers(t)}, log)
	if err := s.Close(testContext(t)); err != nil {
		t.Fatal(err)
	}
	if len(logged) != 0 {
		t.Errorf("logged %s", <-logged)
	}
}
