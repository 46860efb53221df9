package config

import (
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
)

func TestFormattedPlacementMeansTheSame(t *testing.T) {
	t.Parallel()
	list, err := parsePlacement("a:header, payload:$.b:envelope:c, d : header = x: y%2C$z ,e:header=")
	require.NoError(t, "parse", err)
	text := FormatPlacement(list)
	expect.Equal(t, "text", text, "a:header,payload:$.b:envelope:c,d:header=x%3A%20y%2C%24z,e:header=")
	again, err := parsePlacement(text)
	require.NoError(t, "parse again", err)
	expect.Equal(t, "placements", fmt.Sprint(again), fmt.Sprint(list))
}

func TestRefusesMalformedConstantHeaders(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"a:header=5%": "%25", ":header=x": "invalid header name", "a b:header=x": "invalid header name",
		"a:envelope=x": "unknown placement", "a:header=x,y": `"y", which is not`,
	} {
		_, err := parsePlacement(text)
		expect.Contains(t, text, fmt.Sprint(err), want)
	}
}
