package routing

import (
	"bytes"
	"compress/zlib"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/transform"
)

// columnsPrefix begins checkpoint.Checkpoint.Columns. The rest is a JSON list of storedChoice, in zlib's format, which
// has a checksum, and then in base64.
const columnsPrefix = "columns1:"

// A storedChoice is a choice with the tables that have it, which may be a thousand tenants.
type storedChoice struct {
	Tables []string        `json:"tables"`
	Choice transform.Picks `json:"roles"`
}

func encodeChoices(choices map[string]transform.Picks) string {
	if len(choices) == 0 {
		return ""
	}
	var list []*storedChoice
	byText := map[string]*storedChoice{}
	for _, table := range slices.Sorted(maps.Keys(choices)) {
		text, _ := json.Marshal(choices[table]) // cannot fail for strings, numbers and booleans
		entry := byText[string(text)]
		if entry == nil {
			entry = &storedChoice{Choice: choices[table]}
			byText[string(text)] = entry
			list = append(list, entry)
		}
		entry.Tables = append(entry.Tables, table)
	}
	var packed bytes.Buffer
	w := zlib.NewWriter(&packed)
	_ = json.NewEncoder(w).Encode(list) // nor can writing to memory
	_ = w.Close()
	return columnsPrefix + base64.RawStdEncoding.EncodeToString(packed.Bytes())
}

func parseChoices(text string) (map[string]transform.Picks, error) {
	encoded, ok := strings.CutPrefix(text, columnsPrefix)
	if !ok {
		return nil, errors.New("the columns are missing, or a later version has saved them")
	}
	r, err := zlib.NewReader(base64.NewDecoder(base64.RawStdEncoding, strings.NewReader(encoded)))
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(r)
	if err != nil {
		return nil, err
	}
	var list []storedChoice
	err = json.Unmarshal(data, &list)
	choices := map[string]transform.Picks{}
	for _, entry := range list {
		for _, table := range entry.Tables {
			choices[table] = entry.Choice
		}
	}
	return choices, err
}
