package main

import (
	"fmt"
	"strings"
)

// chart draws the rates of the page's summary as SVG: a bar for each median, a line for its range, and a dashed line at 1.
func chart(page string) string {
	const pitch, bar, left, width = 24, 16, 230, 400
	var body strings.Builder
	y := 8
	for _, panel := range []struct {
		title    string
		debezium bool
		color    string
	}{
		{"outboxd's rate as a multiple of Debezium's", true, "#2e9470"},
		{"outboxd's rate relative to a baseline", false, "#6b9ac4"},
	} {
		var labels []string
		var ratios []spread
		longest := 1.0
		for _, h := range headlines {
			s := h.ratio(page, rateColumn)
			if s.median == 0 || (h.base == byDebezium) != panel.debezium {
				continue
			}
			if !panel.debezium {
				h.title += " / " + h.base
			}
			labels, ratios, longest = append(labels, h.title), append(ratios, s), max(longest, s.high)
		}
		if len(ratios) == 0 {
			continue
		}
		at := func(v float64) float64 { return left + v/longest*width }
		fmt.Fprintf(&body, `<text x="10" y="%d" font-weight="bold">%s</text>`+"\n", y+14, panel.title)
		y += pitch + 4
		top := y - 4
		for i, s := range ratios {
			fmt.Fprintf(&body, `<text x="%d" y="%d" text-anchor="end">%s</text>`, left-8, y+12, labels[i])
			fmt.Fprintf(&body, `<rect x="%d" y="%d" width="%.0f" height="%d" fill="%s"/>`, left, y, at(s.median)-left, bar, panel.color)
			fmt.Fprintf(&body, `<line x1="%.0f" x2="%.0f" y1="%d" y2="%[3]d" stroke="#222"/>`, at(s.low), at(s.high), y+bar/2)
			fmt.Fprintf(&body, `<text x="%d" y="%d" font-weight="bold">%s</text>`+"\n", left+width+12, y+12, formatMultiple(s.median))
			y += pitch
		}
		fmt.Fprintf(&body, `<line x1="%.0f" x2="%.0[1]f" y1="%d" y2="%d" stroke="#555" stroke-dasharray="3 3"/>`, at(1), top, y-4)
		fmt.Fprintf(&body, `<text x="%.0f" y="%d" text-anchor="middle" fill="#555">1×</text>`+"\n", at(1), y+9)
		y += 18
	}
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="12">
<title>Relative rates of outboxd</title><rect width="100%%" height="100%%" fill="#fff"/>
%s</svg>
`, left+width+70, y, body.String())
}
