package codec

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
)

const reasonSeveralRecords = `the object fits several records of the union; name one, as in {"TYPE": value}`

// A class is a JSON type, with numbers divided by how they are written. A kind (avroKind) is its counterpart in Avro.
type class uint8

const (
	classNull class = iota
	classBoolean
	classInteger
	classFraction // has a point or an exponent
	classString
	classArray
	classObject
	classCount
)

// preferences lists the kinds that can hold each class, in groups from best to worst. Within a group, the order of the
// union's branches decides.
var preferences = [classCount][][]avroKind{
	classNull:    {{kindNull}},
	classBoolean: {{kindBoolean}},
	classInteger: {
		{kindInt, kindLong},
		{kindDate, kindTime, kindTimestamp, kindLocalTimestamp, kindDecimal},
		{kindDouble},
		{kindFloat},
	},
	classFraction: {
		{kindDecimal},
		{kindDouble},
		{kindFloat},
		{kindInt, kindLong, kindDate, kindTime, kindTimestamp, kindLocalTimestamp},
	},
	classString: {
		{kindString, kindEnum, kindUUID, kindDate, kindTime, kindTimestamp, kindLocalTimestamp, kindDecimal},
		{kindBytes, kindFixed, kindDouble, kindFloat},
	},
	classArray:  {{kindArray}},
	classObject: {{kindRecord}, {kindMap}},
}

func (n *node) checkBranches() error {
	seen := make(map[string]bool)
	for _, branch := range n.branches {
		if branch.kind == kindUnion {
			return errors.New("a union contains a union")
		}
		if seen[branch.name] {
			return fmt.Errorf("a union contains the type %q twice", branch.name)
		}
		seen[branch.name] = true
	}
	return nil
}

// planUnion prepares a union for encoding. It sets label, which names the union in errors; index, which finds a branch
// by name; and candidates, which lists for each class the branches to try, best first.
func (n *node) planUnion() {
	labels := make([]string, len(n.branches))
	shortNames := make(map[string][]int)
	for i, branch := range n.branches {
		labels[i] = branch.label
		n.index[branch.name] = i
		short := branch.name[strings.LastIndexByte(branch.name, '.')+1:]
		shortNames[short] = append(shortNames[short], i)
	}
	n.label = shorten(strings.Join(labels, " or "), maxReasonLength/2)

	// A payload may name its branch (see wrappedBranch). It may shorten shop.Paid to Paid, unless another branch has
	// that short name too.
	for short, branches := range shortNames {
		if len(branches) == 1 {
			n.index[short] = branches[0]
		}
	}

	for c, groups := range preferences {
		for _, kinds := range groups {
			for i, branch := range n.branches {
				if slices.Contains(kinds, branch.kind) {
					n.candidates[c] = append(n.candidates[c], i)
				}
			}
		}
	}
}

func (e *encoder) classify(tok int) class {
	switch e.tokens[tok].kind {
	case 'n':
		return classNull
	case '"':
		return classString
	case '[':
		return classArray
	case '{':
		return classObject
	case numberToken:
		if isIntegerLiteral(e.text(tok)) {
			return classInteger
		}
		return classFraction
	}
	return classBoolean
}

// A recordChoice is the state of choosing among the records of a union that an object fits. Records with similar fields
// are often different events, so the first is not simply taken.
//
// A record fits even if it has no field for a member whose value is null; it then "ignores" that member. The branch
// that ignores the fewest members wins. If several records tie, exactly one must be "complete", which means that it
// needs none of its defaults. Given the records A{id} and B{id, note = null}:
//
//	{"id":1,"note":null}   is a B, because A would ignore a member
//	{"id":1}               is an A, because B would need a default
//
// With a further record C{id}, the second object is ambiguous and is rejected.
type recordChoice struct {
	ignored  int // how many members each of the best records ignores
	fitting  int // how many such records there are
	complete int // how many of them are complete
}

// isDecided reports whether exactly one record is the best.
func (c recordChoice) isDecided() bool { return c.fitting == 1 || c.complete == 1 }

// isBeatenBy reports whether a branch that ignores so many members is better than all before it.
func (c recordChoice) isBeatenBy(ignored int) bool { return c.fitting == 0 || ignored < c.ignored }

// rankBranch returns best updated with a branch that object tok fits, and whether that branch now leads.
func (e *encoder) rankBranch(best recordChoice, branch *node, tok, ignored int) (_ recordChoice, leads bool) {
	if best.isBeatenBy(ignored) {
		best = recordChoice{ignored: ignored, fitting: 1}
		if e.hasAllFields(branch, tok) {
			best.complete = 1
		}
		return best, true
	}

	if ignored != best.ignored || branch.kind != kindRecord { // a map loses to an equally good record
		return best, false
	}
	best.fitting++
	if !e.hasAllFields(branch, tok) {
		return best, false
	}
	best.complete++
	return best, true
}

// union writes the index of a branch, followed by the value. Plain JSON does not say which branch it means, so union
// chooses the best one that the value fits, and finds out whether a candidate fits by writing it. For anything but a
// record, the first that fits is the best. Records are compared with each other; see recordChoice.
func (e *encoder) union(typ *node, tok int) bool {
	start := len(e.out)
	ignoredBefore := e.ignored
	var best recordChoice

	// If no branch fits, the failure to report is that of the branch that got furthest. That is the one that used the
	// most of the budget.
	closest := failure{token: tok, expected: typ}
	closestWork := 0

	candidates := typ.candidates[e.classify(tok)]
	for _, index := range candidates {
		branch := typ.branches[index]
		isRecord := branch.kind == kindRecord
		recordFitsExactly := best.fitting > 0 && best.ignored == 0
		if recordFitsExactly && !isRecord { // only a map is left, which cannot do better
			break
		}

		// e.out[start:end] is the best encoding so far. This branch is written after it, and one of the two is removed.
		end := len(e.out)
		budgetBefore := e.budget
		e.out = binary.AppendVarint(e.out, int64(index))
		e.ignored = ignoredBefore
		if !e.value(branch, tok) {
			if work := budgetBefore - e.budget; work > closestWork {
				closest = e.failure
				closestWork = work
			}
			e.out = e.out[:end]
			continue
		}

		ignored := e.ignored - ignoredBefore
		hasNoRival := !isRecord || len(candidates) == 1
		if hasNoRival && best.isBeatenBy(ignored) {
			e.out = slices.Delete(e.out, start, end)
			return true
		}

		var leads bool
		best, leads = e.rankBranch(best, branch, tok, ignored)
		if leads {
			e.out = slices.Delete(e.out, start, end)
		} else {
			e.out = e.out[:end]
		}
	}

	e.ignored = ignoredBefore + best.ignored
	if best.isDecided() {
		return true
	}
	e.out = e.out[:start]
	if best.fitting > 1 {
		return e.fail(nil, tok, reasonSeveralRecords)
	}

	// No branch fits the value as it is, but it may be an object that names its branch.
	if index, ok := e.wrappedBranch(typ, tok); ok {
		key := tok + 1
		e.tokens[key].printable = true // the name is in the schema, so an error may show it
		e.out = binary.AppendVarint(e.out, int64(index))
		return e.value(typ.branches[index], key+1)
	}
	e.failure = closest
	return false
}

// wrappedBranch returns the branch that tok names, if it is a wrapper as in Avro's JSON encoding: an object with one
// member, such as {"shop.Paid": {"id":1}}.
func (e *encoder) wrappedBranch(typ *node, tok int) (index int, ok bool) {
	if e.tokens[tok].kind != '{' {
		return 0, false
	}
	key := tok + 1
	end := e.next(tok)
	if key >= end || e.next(key+1) != end { // it has no member, or several
		return 0, false
	}
	index, ok = typ.index[string(e.text(key))]
	return index, ok
}

// hasAllFields reports whether object tok, which fits the record typ, needs none of its defaults.
func (e *encoder) hasAllFields(typ *node, tok int) bool {
	missing := len(typ.fields)
	for key := tok + 1; key < e.next(tok); key = e.next(key + 1) {
		if _, ok := typ.index[string(e.text(key))]; ok {
			missing--
		}
	}
	return missing == 0
}
