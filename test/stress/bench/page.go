package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// column is a table's heading, and the figure that its cells show.
type column struct {
	name string
	figure
}

// workload describes one table of docs/development/benchmarks.md.
type workload struct {
	name      string // matches Sample.Workload and the table's marker
	benchmark string // without the prefix "Benchmark"
	readBack  bool   // the table shows delivery errors
	columns   []column
}

// The columns that the summary reads.
const (
	rateColumn        = "events/s"
	relayCPUColumn    = "relay CPU"
	databaseCPUColumn = "database CPU"
	brokerCPUColumn   = "broker CPU"
	peakRSSColumn     = "peak RSS, MiB"
	p50Column         = "p50, ms"
)

// The units of CPU time in a column's name.
const (
	perEvent = ", µs/event"
	ofACore  = ", % of a core"
)

var (
	backlogColumns = []column{
		{rateColumn, rate},
		{relayCPUColumn + perEvent, cpuPerEvent},
		{"with startup", cpuWithStartup},
		{databaseCPUColumn + perEvent, databaseCPUPerEvent},
		{brokerCPUColumn + perEvent, brokerCPUPerEvent},
		{peakRSSColumn, peakRSS},
	}
	relayColumns = []column{
		{rateColumn, rate},
		{relayCPUColumn + perEvent, cpuPerEvent},
		{peakRSSColumn, peakRSS},
		{"allocations per event", allocations},
	}
	latencyColumns = []column{
		{p50Column, p50},
		{"p99, ms", p99},
		{relayCPUColumn + ofACore, cpuPercent},
		{databaseCPUColumn + ofACore, databaseCPUPercent},
		{brokerCPUColumn + ofACore, brokerCPUPercent},
		{peakRSSColumn, peakRSS},
	}
	visibilityColumns  = []column{{"backlog, events/s", rate}, {p50Column, p50}, {"p99, ms", p99}}
	maintenanceColumns = []column{
		{rateColumn, rate},
		{p50Column, p50},
		{"p99, ms", p99},
		{relayCPUColumn + ofACore, cpuPercent},
		{databaseCPUColumn + ofACore, databaseCPUPercent},
		{peakRSSColumn, peakRSS},
		{"marking lag, s", func(s Sample) float64 { return s.MarkLag }},
		{"purging lag, s", func(s Sample) float64 { return s.PurgeLag }},
	}
	besidePurgingColumns = []column{
		{"commit p50, ms", func(s Sample) float64 { return s.CommitP50 }},
		{"commit p99, ms", func(s Sample) float64 { return s.CommitP99 }},
		{"event p50, ms", p50},
		{"event p99, ms", p99},
		{"rows purged/s", rate},
	}
	idleColumns     = []column{{relayCPUColumn + ofACore, cpuPercent}, {"RSS, MiB", rss}}
	idleCostColumns = []column{
		{databaseCPUColumn + ofACore, databaseCPUPercent},
		{"queries/s", func(s Sample) float64 { return divide(s.Queries, s.Elapsed) }},
		{"checkpoints, MiB/day", func(s Sample) float64 { return divide(s.KafkaBytes*24*60*60/(1<<20), s.Elapsed) }},
		{relayCPUColumn + ofACore, cpuPercent},
		{"RSS, MiB", rss},
	}
	codecColumns = []column{
		{rateColumn, rate},
		{"bytes/event", func(s Sample) float64 { return divide(s.KafkaBytes, float64(s.Events)) }},
		{relayCPUColumn + perEvent, cpuPerEvent},
		{brokerCPUColumn + perEvent, brokerCPUPerEvent},
		{peakRSSColumn, peakRSS},
	}
	startColumns = []column{{"seconds", startupTime}, {"CPU s", func(s Sample) float64 { return s.StartCPU }}}
	scanColumns  = []column{
		{"seconds", func(s Sample) float64 { return s.Elapsed }},
		{"CPU s", func(s Sample) float64 { return s.CPU }},
		{peakRSSColumn, peakRSS},
	}
)

var workloads = []workload{
	{"postgres-backlog", "PostgresBacklog", true, backlogColumns},
	{"mysql-backlog", "MySQLBacklog", true, backlogColumns},
	{"postgres-batched", "PostgresBatched", true, backlogColumns},
	{"mysql-batched", "MySQLBatched", true, backlogColumns},
	{"postgres-neighbor", "PostgresNeighbor", true, backlogColumns},
	{"mysql-neighbor", "MySQLNeighbor", true, backlogColumns},
	{"production", "Production", true, backlogColumns},
	{"large-payloads", "LargePayloads", true, backlogColumns},
	{"codecs", "Codecs", true, codecColumns},
	{"partitions", "Partitions", true, backlogColumns},
	{"tenants-postgres", "Tenants", true, relayColumns},
	{"tenants-mysql", "Tenants", true, relayColumns},
	{"start", "Start", false, startColumns},
	{"postgres-steady", "PostgresSteady", false, latencyColumns},
	{"mysql-steady", "MySQLSteady", false, latencyColumns},
	{"maintenance-postgres-1000", "Maintenance/postgres-1000", false, maintenanceColumns},
	{"maintenance-mysql-1000", "Maintenance/mysql-1000", false, maintenanceColumns},
	{"maintenance-postgres-5000", "Maintenance/postgres-5000", false, maintenanceColumns},
	{"maintenance-mysql-5000", "Maintenance/mysql-5000", false, maintenanceColumns},
	{"beside-purging-postgres", "Features/postgres/large/latency", false, besidePurgingColumns},
	{"beside-purging-mysql", "Features/mysql/large/latency", false, besidePurgingColumns},
	{"visibility-postgres", "Visibility", true, visibilityColumns},
	{"visibility-mysql", "Visibility", true, visibilityColumns},
	{"visibility-mariadb", "Visibility", true, visibilityColumns},
	{"idle", "Idle", false, idleColumns},
	{"foreign-postgres", "Idle", false, idleColumns},
	{"quiet-postgres", "QuietTenants", false, idleCostColumns},
	{"quiet-mysql", "QuietTenants", false, idleCostColumns},
	{"growth", "Growth", false, relayColumns},
}

// ratioRows lists the pairs of programs that get a row of ratios.
var ratioRows = [][2]string{
	{byOutboxd, byDebezium}, {byOutboxd, byRawReader},
	{byExactlyOnce, byDebezium}, {byLongLinger, byDebezium},
	{byManyPartitions, byFewPartitions}, {byManyTables, byOneTable},
	{byMaintaining, byOutboxd}, {byPurging, byOutboxd}, {byBaseline + whilePurging, byBaseline},
	{byOutboxd, byBaseline}, {byRerun, byOutboxd}, {byVisibility, byOutboxd}, {byLargeBacklog, byUsualBacklog},
}

// ratioOnly lists the programs of a workload that get no row of their own, because another table has the figure for
// that load.
var ratioOnly = map[string][]string{
	"postgres-backlog":          {byRerun},
	"partitions":                {byFewPartitions, byManyPartitions},
	"growth":                    {byUsualBacklog, byLargeBacklog},
	"visibility-postgres":       {byOutboxd, byVisibility},
	"visibility-mysql":          {byOutboxd, byVisibility},
	"tenants-postgres":          {byOneTable},
	"tenants-mysql":             {byOneTable},
	"maintenance-postgres-1000": {byOutboxd},
	"maintenance-mysql-1000":    {byOutboxd},
}

func ratioLabel(program, base string) string { return "*" + program + " / " + base + "*" }

// updatePage replaces the marked table of each workload that has samples. The prose and the
// other tables are kept, so a partial run does not discard earlier results.
func updatePage(page string, samples []Sample) (string, error) {
	for name, text := range tables(samples) {
		var err error
		page, err = replaceSection(page, name, text)
		if err != nil {
			return "", err
		}
	}
	return page, nil
}

// tables returns the table and caption of each workload that has samples, by the workload's name.
func tables(samples []Sample) map[string]string {
	all := make(map[string]string)
	add := func(name, benchmark string, table func([]Sample) string) {
		if len(programs(samples, name)) > 0 {
			all[name] = table(samples) + "\n" + caption(samples, name, benchmark) + "\n"
		}
	}
	for _, w := range workloads {
		add(w.name, w.benchmark, w.table)
	}
	for _, m := range matrices {
		add(m.name, m.benchmark, m.table)
	}
	for _, name := range weekWorkloads {
		add(name, "Week", func(samples []Sample) string { return weekTable(samples, name) })
	}
	for _, d := range featureDatabases {
		add(d.workload(), "Features/"+d.service, func(samples []Sample) string { return featureTable(samples, d.workload()) })
	}
	return all
}

// markdown returns a table whose first row is the header.
func markdown(rows [][]string) string {
	var b strings.Builder
	for i, row := range rows {
		fmt.Fprintf(&b, "| %s |\n", strings.Join(row, " | "))
		if i == 0 {
			fmt.Fprintf(&b, "|%s\n", strings.Repeat("---|", len(row)))
		}
	}
	return b.String()
}

func replaceSection(page, name, text string) (string, error) {
	before, _, after, found := cutSection(page, name)
	if !found {
		return "", fmt.Errorf("the page has no markers for the table %s", name)
	}
	return before + text + after, nil
}

// cutSection slices the page around the text between a table's markers.
func cutSection(page, name string) (before, section, after string, found bool) {
	const end = "<!-- /bench -->"
	begin := "<!-- bench:" + name + " -->\n"
	before, rest, _ := strings.Cut(page, begin)
	section, after, found = strings.Cut(rest, end)
	return before + begin, section, end + after, found && !strings.Contains(section, "<!-- bench:")
}

func (w workload) table(samples []Sample) string {
	header := []string{""}
	for _, c := range w.columns {
		header = append(header, c.name)
	}
	if w.readBack {
		header = append(header, "missing, duplicated, reordered")
	}
	rows := [][]string{header}
	writeRow := func(label, errorCounts string, cell func(figure) string) {
		row := []string{label}
		for _, c := range w.columns {
			row = append(row, cell(c.figure))
		}
		if w.readBack {
			row = append(row, errorCounts)
		}
		rows = append(rows, row)
	}
	for _, program := range programs(samples, w.name) {
		if slices.Contains(ratioOnly[w.name], program) {
			continue
		}
		runs := filterSamples(samples, w.name, program)
		errorCounts := ""
		if program != byRawReader {
			errorCounts = deliveryErrors(runs)
		}
		writeRow(program, errorCounts, func(f figure) string { return spreadOf(runs, f).text(formatNumber) })
	}
	for _, pair := range ratioRows {
		runs := filterSamples(samples, w.name, pair[0])
		base := filterSamples(samples, w.name, pair[1])
		if len(runs) > 0 && len(base) > 0 {
			errorCounts := ""
			if slices.Contains(ratioOnly[w.name], pair[0]) {
				errorCounts = deliveryErrors(runs)
			}
			cell := func(f figure) string { return ratio(runs, base, f).text(formatNumber) }
			writeRow(ratioLabel(pair[0], pair[1]), errorCounts, cell)
		}
	}
	return markdown(rows)
}

// caption states the command and the environment that produced a workload's table.
func caption(samples []Sample, workloadName, benchmark string) string {
	environment := distinct(samples, workloadName, func(s Sample) string { return s.Machine })
	environment = append(environment, distinct(samples, workloadName, func(s Sample) string { return s.Server })...)
	heap, lastRound := "", 0
	for _, s := range samples {
		if s.Workload != workloadName {
			continue
		}
		lastRound = max(lastRound, s.Round)
		if s.Program == byDebezium {
			heap = ", Debezium heap " + s.Heap
		}
	}
	return fmt.Sprintf("`make bench WORK=%s` on %s%s. Rounds: %d.",
		benchmark, strings.Join(environment, ", "), heap, lastRound)
}

func deliveryErrors(runs []Sample) string {
	var missing, duplicates, reordered int
	for _, s := range runs {
		missing += s.Missing
		duplicates += s.Duplicates
		reordered += s.Reordered
	}
	return fmt.Sprintf("%d, %d, %d", missing, duplicates, reordered)
}

func (s spread) text(format func(float64) string) string {
	if s.median == 0 {
		return ""
	}
	return s.measuredText(format)
}

// measuredText is like text, for a figure of which zero is a result.
func (s spread) measuredText(format func(float64) string) string {
	median := format(s.median)
	low := format(s.low)
	high := format(s.high)
	if low == high {
		return median
	}
	return fmt.Sprintf("**%s** (%s–%s)", median, low, high)
}

// formatNumber rounds to two significant digits and separates thousands.
func formatNumber(v float64) string {
	v = round(v, 2)
	text := strconv.FormatFloat(v, 'f', -1, 64)
	if v < 1000 {
		return text
	}
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

func round(v float64, digits int) float64 {
	rounded, _ := strconv.ParseFloat(strconv.FormatFloat(v, 'e', digits-1, 64), 64)
	return rounded
}
