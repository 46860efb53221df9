package evidence

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source"
)

// Losses is the loss note: what purging has found missing, and what an operator has given up. Once retention has passed,
// a lost record looks like an expired one, so only this note stops purging from deleting its row.
//
//  1. A topic is recreated, and purging finds that the rows 1 to 500 have no record. Add stores them as an incident.
//  2. A week later, retention would explain that. But incidentOf still finds the rows, so they are kept.
//  3. An operator runs `outboxd purge --give-up` with the name of the incident's Offer. GiveUp records that, and the rows
//     may be deleted. Had a recovery published them instead, Settle would have removed the incident.
//
// A break is given up in the same way. The note has that consent, and the breaks that purging or a takeover has found.
//
// After a move to another topic or cluster, the rows of the earlier place are kept and given up in the same way. The
// ledger has their period, so the note has only the consent. Each period, incident and break is identified by a hash,
// its key. An Offer is one name for the keys of a topic's incidents and breaks, or else of some periods.
//
// It also has the rows that were deleted on request; see Erasure.
//
// The note is stored beside the checkpoint, because `outboxd purge` has no lease. The zero value is empty. It is not
// safe for concurrent use.
type Losses struct {
	stored storedLosses
	// givenUpHere has the keys of the periods and incidents that this process has given up; see consentHolds.
	givenUpHere map[string]bool
}

// storedLosses is the JSON form of the note.
type storedLosses struct {
	Incidents []*incident   `json:"incidents,omitempty"`
	Breaks    []*topicBreak `json:"breaks,omitempty"`
	Periods   []string      `json:"periods,omitempty"` // the keys of those that were given up
	Names     []string      `json:"names,omitempty"`   // of the offers that were given up, oldest first
	// Copies says how far a mirror has copied an earlier place's records, so that the rows after that are known to be
	// missing. It is stored because the rows that showed it may have been purged.
	Copies copyEnds `json:"copies,omitempty"`
	// Erasures are in the order of their times. They have a limit of their own, so that they displace no missing row.
	Erasures []*Erasure `json:"erasures,omitempty"`
}

// ParseLosses decodes the result of Encode, or "". With an error, it returns an empty note.
func ParseLosses(text string) (*Losses, error) {
	l := &Losses{}
	if err := json.Unmarshal([]byte(cmp.Or(text, "{}")), &l.stored); err != nil {
		return &Losses{}, fmt.Errorf("parse the note of missing rows: %w", err)
	}
	l.stored.Incidents = slices.DeleteFunc(l.stored.Incidents, func(i *incident) bool { return i == nil })
	l.stored.Breaks = slices.DeleteFunc(l.stored.Breaks, func(b *topicBreak) bool { return b == nil })
	l.stored.Erasures = slices.DeleteFunc(l.stored.Erasures, func(e *Erasure) bool { return e == nil })
	return l, nil
}

// Clone returns a copy of what is stored.
func (l *Losses) Clone() *Losses {
	c, _ := ParseLosses(ledger.JSON(l.stored))
	return c
}

// Replace takes the contents of a note that was loaded later. It remembers what this process has given up.
func (l *Losses) Replace(later *Losses) { l.stored = later.stored }

// IsEmpty reports whether the note neither keeps nor gives up any row. Names and Copies alone do neither.
func (l *Losses) IsEmpty() bool {
	return len(l.stored.Incidents)+len(l.stored.Breaks)+len(l.stored.Periods) == 0
}

// Decisions returns a value that changes whenever a kept row may have become deletable.
func (l *Losses) Decisions() string {
	return ledger.Hash(ledger.JSON(l.stored.Incidents), ledger.JSON(l.stored.Breaks), l.stored.Periods)
}

// Consents returns how often an operator has given something up.
func (l *Losses) Consents() int { return len(l.stored.Names) }

// Add remembers missing rows. They join the open (not given up) incident of their table and topic, if there is one. An
// incident with too many ids keeps only their bounds: "rows 3, 7, ... 9000" becomes "any row from 3 to 9000".
func (l *Losses) Add(found *Incidents) {
	for _, added := range found.sorted() {
		at := slices.IndexFunc(l.stored.Incidents, func(i *incident) bool {
			return !i.GivenUp && i.Table == added.Table && i.Topic == added.Topic
		})
		if at >= 0 {
			added.absorb(l.stored.Incidents[at])
			l.stored.Incidents = slices.Delete(l.stored.Incidents, at, at+1)
		}
		if added.isTooLongToList() {
			added.forgetList()
		}
		l.stored.Incidents = append(l.stored.Incidents, &added)
	}
	l.shrink()
}

// incidentOf returns a row's open incident, or else a given-up one whose consent still holds, or else nil.
func (l *Losses) incidentOf(row Row) *incident {
	var givenUp *incident
	for _, i := range l.stored.Incidents {
		if !i.has(row) {
			continue
		}
		if !i.GivenUp {
			return i
		}
		if l.consentHolds(i.key(), &i.Rows) {
			givenUp = i
		}
	}
	return givenUp
}

// Knows reports whether a name is that of one of the offers, or of one that was given up before.
func (l *Losses) Knows(offers []Offer, name string) bool {
	return slices.Contains(l.stored.Names, name) || slices.ContainsFunc(offers, func(o Offer) bool { return o.Name == name })
}

// GiveUp records an operator's consent to the offer with a name, and reports whether there is such an offer.
func (l *Losses) GiveUp(offers []Offer, name string) bool {
	at := slices.IndexFunc(offers, func(o Offer) bool { return o.Name == name })
	if at < 0 {
		return false
	}
	offer := offers[at]
	if l.givenUpHere == nil {
		l.givenUpHere = map[string]bool{}
	}
	isMove := offer.incidents == nil && offer.breaks == nil
	for _, key := range offer.keys {
		l.givenUpHere[key] = true
		if isMove && !l.isPeriodGivenUp(key) {
			l.stored.Periods = append(l.stored.Periods, key)
		}
	}
	for _, i := range offer.incidents {
		i.GivenUp = true
	}
	for _, b := range offer.breaks {
		l.giveUpBreak(b)
	}
	l.stored.Names = append(l.stored.Names, name)
	l.forgetOldest()
	return true
}

func (l *Losses) isPeriodGivenUp(key string) bool { return slices.Contains(l.stored.Periods, key) }

// consentHolds reports whether having given up a period or an incident still excuses its rows for lacking a record.
//
// Consent to "the rows up to id 500" stays valid. But a long list of UUIDs without creation times has no such bound,
// so its set matches every row, even a future one. Consent to that holds only in the process that gave it.
func (l *Losses) consentHolds(key string, rows *source.RowSet) bool {
	return !rows.Unbounded() || l.givenUpHere[key]
}

// maxGivenUp is how many given-up incidents the note remembers for each table and topic, and how many given-up breaks
// for each topic. It is a judgement. The rows of the newest 16 may be deleted. If an older one still has rows, purging
// can find them missing again.
const maxGivenUp = 16

// forgetOldest applies maxGivenUp. The names stay, because a scheduled purge may still pass one to --give-up.
func (l *Losses) forgetOldest() {
	newer := map[tableTopic]int{}
	isTooOld := func(of tableTopic) bool {
		newer[of]++
		return newer[of] > maxGivenUp
	}
	for at, i := range slices.Backward(l.stored.Incidents) {
		if i.GivenUp && isTooOld(tableTopic{i.Table, i.Topic}) {
			l.stored.Incidents = slices.Delete(l.stored.Incidents, at, at+1)
		}
	}
	for at, b := range slices.Backward(l.stored.Breaks) {
		if b.GivenUp && isTooOld(tableTopic{topic: b.Topic}) {
			l.stored.Breaks = slices.Delete(l.stored.Breaks, at, at+1)
		}
	}
}

// size returns the number of bytes that maxLossBytes limits.
func (s storedLosses) size() int {
	s.Erasures = nil
	return len(ledger.JSON(s))
}

// maxLossBytes limits the note, which is stored as one record. It is a quarter of Kafka's default limit of 1 MiB, a
// margin that is a judgement. A note up to this size is stored unchanged, and a larger one loses detail in shrink.
const maxLossBytes = 256 << 10

// Encode returns the stored form. It shrinks the note first, if that is too large.
func (l *Losses) Encode() string {
	l.shrink()
	return ledger.JSON(l.stored)
}

// shrink tries to fit the note into maxLossBytes, without making any row deletable. It first drops Copies: a row of an
// earlier place is kept without it too. Then it widens each list of ids to its bounds, so that "3 and 7" also keeps 4
// to 6. A given-up list is dropped instead, because nobody has consented to losing 4 to 6. Last, it drops the oldest of
// the other consents.
func (l *Losses) shrink() {
	if l.stored.size() > maxLossBytes {
		l.stored.Copies = nil
	}
	if l.stored.size() > maxLossBytes {
		l.stored.Incidents = slices.DeleteFunc(l.stored.Incidents, func(i *incident) bool { return i.GivenUp && !i.Rows.IDs.IsZero() })
		for _, i := range l.stored.Incidents {
			i.forgetList()
		}
	}
	excess := l.stored.size() - maxLossBytes
	drops := func(givenUp bool, entry any) bool {
		if !givenUp || excess <= 0 {
			return false
		}
		excess -= len(ledger.JSON(entry))
		return true
	}
	l.stored.Incidents = slices.DeleteFunc(l.stored.Incidents, func(i *incident) bool { return drops(i.GivenUp, i) })
	l.stored.Breaks = slices.DeleteFunc(l.stored.Breaks, func(b *topicBreak) bool { return drops(b.GivenUp, b) })
}
