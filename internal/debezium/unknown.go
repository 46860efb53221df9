package debezium

import (
	"cmp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/config"
)

// maxTypoEdits is the largest edit distance at which a name counts as a misspelling of another.
const maxTypoEdits = 2

// The options that a misspelled one is compared with.
var (
	routerOptions = strings.Fields(`type predicate negate
		table.field.event.id table.field.event.key table.field.event.payload table.field.event.timestamp
		table.field.event.schema.version table.fields.additional.placement table.field.additional.missing
		table.expand.json.payload table.op.invalid.behavior table.json.payload.null.behavior
		route.by.field route.topic.regex route.topic.replacement route.tombstone.on.empty.payload
		tracing.span.context.field`)
	connectorOptions = strings.Fields(`database.hostname database.port database.user database.password
		database.dbname database.server.id database.server.name topic.prefix
		plugin.name slot.name slot.failover slot.drop.on.stop publication.name publication.autocreate.mode
		table.include.list schema.include.list schema.exclude.list database.include.list database.exclude.list
		key.converter value.converter header.converter key.converter.schemas.enable value.converter.schemas.enable
		transforms exactly.once.support extended.headers.enabled errors.tolerance snapshot.mode tasks.max
		tombstones.on.delete heartbeat.interval.ms
		topic.creation.default.partitions topic.creation.default.replication.factor
		decimal.handling.mode binary.handling.mode time.precision.mode`)
)

// isMisspelled reports whether option is close to, but not, an option that the import depends on.
func isMisspelled(option string) bool {
	_, edits := config.Nearest(option, connectorOptions)
	return edits > 0 && edits <= maxTypoEdits
}

// warnUnknown reports an option that Debezium does not have, and therefore ignores.
// routers are the prefixes of the routers' options; there is at least one.
func (tr *translator) warnUnknown(option string, routers []string) {
	for _, router := range routers {
		if name, ok := strings.CutPrefix(option, router); ok {
			tr.ignoreAndWarn(option, "is not known to the router, which ignores it"+suggest(name, routerOptions))
			return
		}
	}
	switch {
	case strings.HasPrefix(option, "transforms."):
		tr.ignoreAndWarn(option, "has no effect, because transforms does not list its transformation")
	case slices.Contains(routerOptions, option):
		tr.ignoreAndWarn(option,
			"is not known to the connector, which ignores it; the router's option is "+routers[0]+option)
	case hasAnyPrefix(option, "producer. bootstrap.servers security.protocol sasl. ssl."):
		tr.ignoreAndWarn(option, "is not known to the connector, which ignores it; the option for its producer is "+producerOverride+strings.TrimPrefix(option, "producer."))
	default:
		tr.ignoreAndWarn(option, "is not known to Debezium 3.6, which ignores it"+suggest(option, connectorOptions))
	}
}

// suggest names the option that name is a typo of, or else the nearest of those that share the most words with it.
// It returns "" for a name that resembles none.
func suggest(name string, options []string) string {
	nearest, edits := config.Nearest(name, options)
	if edits > maxTypoEdits {
		related := sharingMostWords(name, options)
		if len(related) == 0 {
			return ""
		}
		nearest, _ = config.Nearest(name, related)
		nearest = cmp.Or(nearest, related[0])
	}
	if nearest == "" {
		return ""
	}
	return "; the nearest option is " + nearest
}

// sharingMostWords returns the options that have the most dot-separated words in common with name, and at least one.
func sharingMostWords(name string, options []string) (best []string) {
	words := strings.Split(name, ".")
	most := 1
	for _, option := range options {
		shared := 0
		for word := range strings.SplitSeq(option, ".") {
			if slices.Contains(words, word) {
				shared++
			}
		}
		if shared > most {
			best = nil
			most = shared
		}
		if shared == most {
			best = append(best, option)
		}
	}
	return best
}
