package main

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestProgressRedrawsOnlyOnATerminal(t *testing.T) {
	t.Parallel()
	for terminal, want := range map[bool]string{
		false: "rows: 3000 of 4000\n",
		true:  "\r\x1b[Krows                   [#######.......................] 25%  1000 of 4000",
	} {
		synctest.Test(t, func(t *testing.T) {
			var out strings.Builder
			bar := progress{w: &out, terminal: terminal, interval: 10 * time.Second}
			for done := range int64(5) {
				bar.update("rows", done*1000, 4000)
				time.Sleep(4 * time.Second)
			}
			bar.finish()
			if got := out.String(); !strings.Contains(got, want) || strings.Contains(got, "\x1b") != terminal || terminal && !strings.HasSuffix(got, "\r\x1b[K") {
				t.Errorf("terminal %t: %q", terminal, got)
			}
		})
	}
}
