package main

import (
	"fmt"
	"strings"
)

// chart draws backlog throughput as SVG: a bar for each median and a line for its range.
// It returns "" if no backlog was measured with Debezium.
func chart(samples []Sample) string {
	const bar, gap, left, width = 18, 26, 150, 520
	colors := map[string]string{byRawReader: "#9aa5b1", byOutboxd: "#1f7a5c", byDebezium: "#c8553d"}
	longest := 0.0
	for _, s := range samples {
		if colors[s.Program] != "" {
			longest = max(longest, rate(s))
		}
	}
	var body strings.Builder
	y := 10
	for _, w := range workloads {
		if w.chartTitle == "" || len(filterSamples(samples, w.name, byDebezium)) == 0 {
			continue
		}
		fmt.Fprintf(&body, `<text x="0" y="%d" font-weight="bold">%s</text>`+"\n", y+12, w.chartTitle)
		y += 20
		for _, program := range []string{byRawReader, byOutboxd, byDebezium} {
			s := spreadOf(filterSamples(samples, w.name, program), rate)
			at := func(v float64) float64 { return left + v/longest*width }
			middle := float64(y) + bar/2
			fmt.Fprintf(&body, `<text x="%d" y="%d" text-anchor="end">%s</text>`, left-8, y+13, program)
			fmt.Fprintf(&body, `<rect x="%d" y="%d" width="%.0f" height="%d" fill="%s"/>`, left, y, at(s.median)-left, bar-2, colors[program])
			fmt.Fprintf(&body, `<line x1="%.0f" x2="%.0f" y1="%.0f" y2="%.0f" stroke="#222"/>`, at(s.low), at(s.high), middle-1, middle-1)
			fmt.Fprintf(&body, `<text x="%.0f" y="%d">%s</text>`+"\n", at(s.high)+6, y+13, formatNumber(s.median))
			y += bar
		}
		y += gap - bar
	}
	if body.Len() == 0 {
		return ""
	}
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="12">
<title>Events per second</title><rect width="100%%" height="100%%" fill="#fff"/>
%s</svg>
`, left+width+80, y+6, body.String())
}
