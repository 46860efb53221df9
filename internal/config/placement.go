package config

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// Placement is an entry of OUTBOXD_COLUMN_PLACEMENT. It adds a column to the record as a header, envelope field or
// partition, or it adds a constant header.
//
// A lease label prints this struct, so another field or a String method would make an upgrade look like a change of
// settings.
type Placement struct {
	Column string // for a constant, the header's name
	Place  string // header, envelope, partition, or header=VALUE with the value percent-encoded
	Alias  string // empty: the column's name
}

// constantPlace begins the Place of a constant header.
const constantPlace = "header="

// forEnvFiles adjusts the result of url.PathEscape, so that a value needs no quotes and stays legible.
var forEnvFiles = strings.NewReplacer("%2F", "/", "$", "%24", "&", "%26", ":", "%3A")

// ConstantHeader returns the placement of a header that has the same value in every record. ok is false if the variable
// cannot have that name.
func ConstantHeader(name, value string) (p Placement, ok bool) {
	p = Placement{Column: name, Place: constantPlace + forEnvFiles.Replace(url.PathEscape(value))}
	return p, validHeaderName(name) && !strings.ContainsAny(name, ":,")
}

// Constant returns the value of a constant header. ok is false if p places a column.
func (p Placement) Constant() (value string, ok bool) {
	encoded, ok := strings.CutPrefix(p.Place, constantPlace)
	if !ok {
		return "", false
	}
	value, err := url.PathUnescape(encoded)
	return value, err == nil
}

// HeaderName returns the alias or else the column of a header, and "" for another place.
func (p Placement) HeaderName() string {
	if !strings.HasPrefix(p.Place, "header") {
		return ""
	}
	return cmp.Or(p.Alias, p.Column)
}

// FormatPlacement returns the value of OUTBOXD_COLUMN_PLACEMENT for a list.
func FormatPlacement(list []Placement) string {
	entries := make([]string, len(list))
	for i, p := range list {
		entries[i] = strings.TrimSuffix(p.Column+":"+p.Place+":"+p.Alias, ":")
	}
	return strings.Join(entries, ",")
}

// parsePlacement parses a list of COLUMN:PLACEMENT[:ALIAS] and NAME:header=VALUE, or "none".
func parsePlacement(s string) ([]Placement, error) {
	if keyword(s, None) == None {
		return nil, nil
	}
	var list []Placement
	for entry := range strings.SplitSeq(s, ",") {
		placement, err := parseOnePlacement(entry)
		if err != nil {
			return nil, err
		}
		list = append(list, placement)
	}
	return list, nil
}

var places = []string{"header", "envelope", "partition"}

func parseOnePlacement(entry string) (Placement, error) {
	name, rest, _ := strings.Cut(entry, ":")
	if place, value, found := strings.Cut(rest, "="); found && keyword(strings.TrimSpace(place), places...) == "header" {
		return parseConstantHeader(strings.TrimSpace(name), strings.TrimSpace(value))
	}

	parts := strings.Split(entry, ":")
	for i := range parts {
		parts[i] = strings.TrimSpace(parts[i])
	}
	// In payload:$.tenant:header, the first colon belongs to the column, which has a JSONPath.
	if len(parts) > 2 && strings.HasPrefix(parts[1], "$") {
		parts = slices.Replace(parts, 0, 2, parts[0]+":"+parts[1])
	}
	if len(parts) < 2 || len(parts) > 3 || parts[0] == "" {
		return Placement{}, fmt.Errorf("has %q, which is not column:placement[:alias]", strings.TrimSpace(entry))
	}

	placement := Placement{Column: parts[0], Place: keyword(parts[1], places...)}
	if !slices.Contains(places, placement.Place) {
		return Placement{}, fmt.Errorf("has the unknown placement %q for column %s", placement.Place, placement.Column)
	}
	if len(parts) == 3 {
		placement.Alias = parts[2]
		if !validHeaderName(placement.Alias) || placement.Place == "partition" {
			return Placement{}, fmt.Errorf("has an invalid alias for column %s", placement.Column)
		}
	}
	return placement, nil
}

func parseConstantHeader(name, encoded string) (Placement, error) {
	value, err := url.PathUnescape(encoded)
	if err != nil {
		return Placement{}, fmt.Errorf("has a %% in the value of header %q that begins no escape: write it as %%25", name)
	}
	placement, ok := ConstantHeader(name, value)
	if !ok {
		return Placement{}, fmt.Errorf("has the invalid header name %q", name)
	}
	return placement, nil
}
