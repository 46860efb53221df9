package main

import (
	"cmp"
	"slices"
	"strings"
)

// featureDatabase is a database of BenchmarkFeatures.
type featureDatabase struct{ service, title string }

var featureDatabases = []featureDatabase{{"postgres", "Postgres"}, {"mysql", "MySQL"}}

const featureWorkloads = "features-" // followed by the service

func (d featureDatabase) workload() string { return featureWorkloads + d.service }

// The cases of BenchmarkFeatures. Those of the small input end with aTenth.
const (
	plainStream       = "The plain stream"
	exactlyOnceStream = "Exactly-once delivery"
	asEnvelope        = "`envelope`"
	asCloudEvents     = "`cloudevents`"
	asCloudEventsJSON = "`cloudevents-json`"
	asConnect         = "`connect-json`"
	asConnectSchema   = "`connect-json-schema`"
	expanded          = ", expanded"
	asConnectKeys     = "Keys and headers as `connect-json-schema`"
	asAvro            = "`avro`"
	asJSONSchema      = "`json-schema`"
	snapshot          = "Snapshot"
	marking           = "Marking a backlog"
	continuousPurging = "Continuous purging"
	purgeCommand      = "`purge`"
	purgeDryRun       = "`purge --dry-run`"
	parkingTopic      = "Parking a topic"
	releasingTopic    = "Releasing it"
	parkingAggregates = "Parking many aggregates"
	parkedList        = "`parked list` of them"
	parkedShow        = "`parked show` of one"
	releasingMany     = "Releasing them"
	verifyAll         = "`verify`"
	verifyID          = "`verify` of one id"
	replayAll         = "`replay`"
	replayAggregate   = "`replay` of one aggregate"
	recoverCommand    = "`recover` of a tenth"
	devCommand        = "`dev`"
	setupCommand      = "`setup --start now`"
	checkCommand      = "`check`"
	statusCommand     = "`status`"
	listCommand       = "`list`"
	checkpointShow    = "`checkpoint show`"
	pauseCommand      = "`pause`"
	resumeCommand     = "`resume`"
	teardownCommand   = "`teardown`"

	aTenth = ", small"
)

// featureRows lists the cases in the order of the tables.
var featureRows = []string{
	plainStream, exactlyOnceStream, asEnvelope, asCloudEvents, asCloudEventsJSON, asConnect, asConnect + expanded,
	asConnectSchema, asConnectSchema + expanded, asConnectKeys, asAvro, asJSONSchema, snapshot, devCommand,
	marking, purgeCommand, purgeDryRun, continuousPurging,
	parkingTopic, releasingTopic, parkingAggregates, releasingMany, parkedList, parkedShow,
	verifyAll, verifyID, replayAll, replayAggregate, recoverCommand,
	setupCommand, checkCommand, statusCommand, listCommand, checkpointShow, pauseCommand, resumeCommand, teardownCommand,
}

// summaryFeatures lists the cases of the user's page, which calls the other formats about as fast as asCloudEvents.
var summaryFeatures = []string{
	plainStream, exactlyOnceStream, asCloudEvents, asConnectSchema + expanded, asAvro, asJSONSchema, snapshot,
	marking, purgeCommand, continuousPurging, parkingTopic, releasingTopic, verifyAll, replayAll,
}

// secondsColumn is what the summary shows for a case without a rate.
const secondsColumn = "seconds"

var featureColumns = []line{
	{secondsColumn, func(runs []Sample) string { return boundedText(runs, func(s Sample) float64 { return s.Elapsed }) }},
	{rateColumn, ifFinished(rate)},
	{"CPU s", ifFinished(func(s Sample) float64 { return s.CPU })},
	{peakRSSColumn, func(runs []Sample) string { return spreadOf(runs, peakRSS).text(formatNumber) }},
	{"floor, s", func(runs []Sample) string {
		return spreadOf(runs, func(s Sample) float64 { return s.Floor }).text(formatNumber)
	}},
	{"rate / floor", ifFinished(func(s Sample) float64 { return divide(s.Floor, s.Elapsed) })},
	{"CPU / stream", ifFinished(func(s Sample) float64 { return divide(cpuPerEvent(s), s.StreamCPU) })},
	{"CPU / `verify`", ifFinished(func(s Sample) float64 { return divide(s.CPU, s.VerifyCPU) })},
	{"CPU / small", ifFinished(func(s Sample) float64 { return divide(s.CPU, s.SmallCPU) })},
}

// ifFinished returns the cell of a figure that means nothing if a run was cut off.
func ifFinished(f figure) func([]Sample) string {
	return func(runs []Sample) string {
		if slices.ContainsFunc(runs, func(s Sample) bool { return s.Over }) {
			return ""
		}
		return spreadOf(runs, f).text(formatNumber)
	}
}

// featureTable has a row for each feature, size and build.
func featureTable(samples []Sample, workloadName string) string {
	rows := [][]string{{"", "input"}}
	for _, c := range featureColumns {
		rows[0] = append(rows[0], c.name)
	}
	for _, feature := range featureRows {
		for _, name := range []string{feature, feature + aTenth} {
			for _, program := range []string{byOutboxd, byBaseline} {
				runs := slices.DeleteFunc(filterSamples(samples, workloadName, program), func(s Sample) bool { return s.Case != name })
				if len(runs) == 0 {
					continue
				}
				row := []string{name, spreadOf(runs, func(s Sample) float64 { return float64(s.Events) }).text(formatNumber)}
				if program == byBaseline {
					row[0] += ", baseline"
				}
				for _, c := range featureColumns {
					row = append(row, c.cell(runs))
				}
				rows = append(rows, row)
			}
		}
	}
	return markdown(rows)
}

// featureSummary returns the table of the user's page, which has the medians for the large input.
func featureSummary(page string) string {
	rows := [][]string{{"Feature"}}
	var names []string
	for _, d := range featureDatabases {
		rows[0] = append(rows[0], d.title, "MiB")
		names = append(names, d.workload())
	}
	for _, feature := range summaryFeatures {
		var cells []string
		for _, name := range names {
			median := func(heading, unit string) string {
				if text := medianText(cellText(page, name, feature, heading)); text != "" {
					return text + unit
				}
				return ""
			}
			cells = append(cells, cmp.Or(median(rateColumn, "/s"), median(secondsColumn, " s")), median(peakRSSColumn, ""))
		}
		if strings.Join(cells, "") != "" {
			rows = append(rows, append([]string{feature}, cells...))
		}
	}
	if len(rows) == 1 {
		return notMeasured
	}
	return markdown(rows) + measuredOn(page, names...)
}
