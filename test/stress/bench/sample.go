package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
)

// Program labels, as shown in the tables.
const (
	byOutboxd        = "outboxd"
	byRerun          = "outboxd rerun"    // a second run in the same round, to show the noise
	byBaseline       = "outboxd baseline" // the binary given with -baseline
	byExactlyOnce    = "outboxd, exactly once"
	byVisibility     = "outboxd, waiting"
	byTLS            = "outboxd, TLS"
	byNoLinger       = "outboxd, linger 0s"
	byLongLinger     = "outboxd, linger 20ms"
	byReference      = "reference" // in Pauses, a producer without a relay; see stream
	byUsualBacklog   = "the backlog"
	byLargeBacklog   = "ten times the backlog"
	byMaintaining    = "outboxd, purging and marking"
	byPurging        = byOutboxd + whilePurging
	whilePurging     = ", purging a backlog"
	byFewPartitions  = "6 partitions"
	byManyPartitions = "1,000 partitions"
	byOneTable       = "1 table"
	bySomeTables     = "300 tables"
	byManyTables     = "1,000 tables"
	byDebezium       = "Debezium"
	byRawReader      = "raw reader" // reads the same log and discards it
	heapSuffix       = ", heap "    // joins byDebezium and any heap size but the first
)

// Sample is the result of one run of one program. Unmeasured fields are zero.
type Sample struct {
	Workload string `json:"work"`           // see workloads
	Case     string `json:"case,omitempty"` // the row of a matrix
	Program  string `json:"by"`
	Round    int    `json:"round"` // starts at 1; ratios compare samples of the same round
	Machine  string `json:"machine"`
	Server   string `json:"server,omitempty"` // database name and version
	Heap     string `json:"heap,omitempty"`   // Debezium's maximum heap size
	Events   int    `json:"events,omitempty"`
	Before   int    `json:"before,omitempty"` // events already in Kafka when timing began

	Start    float64 `json:"start_s,omitempty"`     // from process start to the first event in Kafka
	StartCPU float64 `json:"start_cpu_s,omitempty"` // CPU time during Start
	Elapsed  float64 `json:"took_s,omitempty"`      // from the first event to the last
	CPU      float64 `json:"cpu_s,omitempty"`       // CPU time during Elapsed
	PeakRSS  float64 `json:"peak_mib,omitempty"`
	RSS      float64 `json:"rss_mib,omitempty"` // at the end of the run

	// The servers' CPU time during Elapsed. For a backlog, the database's includes Start.
	DatabaseCPU float64 `json:"database_cpu_s,omitempty"`
	BrokerCPU   float64 `json:"broker_cpu_s,omitempty"`

	Allocations float64 `json:"allocations,omitempty"` // outboxd only, including startup

	Queries float64 `json:"queries,omitempty"` // that the database answered during Elapsed
	// KafkaBytes is the size of the checkpoints written during Elapsed, or of the events in the broker's log. In Week, it
	// is what the program has received.
	KafkaBytes float64 `json:"kafka_bytes,omitempty"`

	// See week.Cost.
	DatabaseBytes        float64 `json:"database_bytes,omitempty"`
	TemporaryBytes       float64 `json:"temporary_bytes,omitempty"`
	ServerTemporaryBytes float64 `json:"server_temporary_bytes,omitempty"`
	RowsRead             float64 `json:"rows_read,omitempty"`

	P50 float64 `json:"p50_ms,omitempty"` // latency from commit to consumer
	P99 float64 `json:"p99_ms,omitempty"`

	CommitP50 float64 `json:"commit_p50_ms,omitempty"` // how long a writer's transaction takes
	CommitP99 float64 `json:"commit_p99_ms,omitempty"`

	// In Features, what the same round has measured for comparison. Elapsed and CPU include the start there.
	Floor     float64 `json:"floor_s,omitempty"`       // the Elapsed of the feature's floor
	StreamCPU float64 `json:"stream_cpu_us,omitempty"` // the plain stream's CPU time for each event
	VerifyCPU float64 `json:"verify_cpu_s,omitempty"`  // the CPU time of verify for the same rows
	SmallCPU  float64 `json:"small_cpu_s,omitempty"`   // the CPU time for a tenth of the input

	// The rows that wait to be marked or purged when the load ends, in seconds of that load.
	MarkLag  float64 `json:"mark_lag_s,omitempty"`
	PurgeLag float64 `json:"purge_lag_s,omitempty"`

	Pause     float64 `json:"pause_s,omitempty"`     // the longest time from when an event was due until a consumer had it
	Reference float64 `json:"reference_s,omitempty"` // the reference's pause at the same time
	Over      bool    `json:"over,omitempty"`        // the benchmark stopped waiting, so Pause or Elapsed is a lower bound

	Trips int `json:"trips,omitempty"` // sequential round trips

	// In the table of rejections.
	Restarts   int     `json:"restarts,omitempty"`    // of the session
	Requests   int     `json:"requests,omitempty"`    // Produce requests with events
	ParkingRSS float64 `json:"parking_mib,omitempty"` // the peak of the instance that parked what was then released

	Missing    int `json:"missing,omitempty"`
	Duplicates int `json:"repeated,omitempty"`
	Reordered  int `json:"inverted,omitempty"`
}

// removeSamples deletes the samples of a workload's case from file, if the file exists.
func removeSamples(file, workloadName, caseName string) error {
	all, err := readSamples(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := os.Remove(file); err != nil {
		return err
	}
	for _, s := range all {
		if s.Workload != workloadName || s.Case != caseName {
			err = errors.Join(err, s.appendTo(file))
		}
	}
	return err
}

// appendTo appends the sample to a file of JSON lines.
func (s Sample) appendTo(file string) error {
	line, err := json.Marshal(s)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(file, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	_, err = f.Write(append(line, '\n'))
	return errors.Join(err, f.Close())
}

func readSamples(file string) ([]Sample, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var all []Sample
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		var s Sample
		if err := json.Unmarshal(lines.Bytes(), &s); err != nil {
			return nil, fmt.Errorf("line %d: %w", len(all)+1, err)
		}
		all = append(all, s)
	}
	return all, lines.Err()
}

// filterSamples returns the runs of one workload by one program.
func filterSamples(samples []Sample, workloadName, program string) []Sample {
	var matching []Sample
	for _, s := range samples {
		if s.Workload == workloadName && s.Program == program {
			matching = append(matching, s)
		}
	}
	return matching
}

// programs lists the programs that ran a workload, in order of their first run.
func programs(samples []Sample, workloadName string) []string {
	return distinct(samples, workloadName, func(s Sample) string { return s.Program })
}

// distinct lists the values that a field has in a workload's samples, in order of their first use.
func distinct(samples []Sample, workloadName string, field func(Sample) string) []string {
	var values []string
	for _, s := range samples {
		if v := field(s); s.Workload == workloadName && v != "" && !slices.Contains(values, v) {
			values = append(values, v)
		}
	}
	return values
}

// figure extracts one number from a sample, or 0 if it was not measured.
type figure func(Sample) float64

func rate(s Sample) float64           { return divide(float64(s.Events-s.Before), s.Elapsed) }
func cpuPerEvent(s Sample) float64    { return divide(s.CPU*1e6, float64(s.Events-s.Before)) }
func cpuWithStartup(s Sample) float64 { return divide((s.CPU+s.StartCPU)*1e6, float64(s.Events)) }
func allocations(s Sample) float64    { return divide(s.Allocations, float64(s.Events)) }
func cpuPercent(s Sample) float64     { return divide(100*s.CPU, s.Elapsed) }
func peakRSS(s Sample) float64        { return s.PeakRSS }
func rss(s Sample) float64            { return s.RSS }
func startupTime(s Sample) float64    { return s.Start }
func p50(s Sample) float64            { return s.P50 }
func p99(s Sample) float64            { return s.P99 }

func databaseCPUPerEvent(s Sample) float64 { return divide(s.DatabaseCPU*1e6, float64(s.Events)) }
func brokerCPUPerEvent(s Sample) float64   { return divide(s.BrokerCPU*1e6, float64(s.Events-s.Before)) }
func databaseCPUPercent(s Sample) float64  { return divide(100*s.DatabaseCPU, s.Elapsed) }
func brokerCPUPercent(s Sample) float64    { return divide(100*s.BrokerCPU, s.Elapsed) }

func divide(a, b float64) float64 {
	if b == 0 {
		return 0
	}
	return a / b
}

// spread is the median and range of several runs.
type spread struct{ median, low, high float64 }

func spreadOf(samples []Sample, f figure) spread {
	var all []float64
	for _, s := range samples {
		if v := f(s); v != 0 {
			all = append(all, v)
		}
	}
	return summarize(all)
}

// ratio divides the median of a by that of b, so that a reader gets the same result from the two rows. Its range is
// that of the ratios within each round.
func ratio(a, b []Sample, f figure) spread {
	base := make(map[int]float64)
	for _, s := range b {
		base[s.Round] = f(s)
	}
	var all []float64
	for _, s := range a {
		if v := divide(f(s), base[s.Round]); v != 0 {
			all = append(all, v)
		}
	}
	result := summarize(all)
	result.median = divide(spreadOf(a, f).median, spreadOf(b, f).median)
	return result
}

func summarize(all []float64) spread {
	if len(all) == 0 {
		return spread{}
	}
	slices.Sort(all)
	half := len(all) / 2
	median := all[half]
	if len(all)%2 == 0 {
		median = (all[half-1] + all[half]) / 2
	}
	return spread{median, all[0], all[len(all)-1]}
}
