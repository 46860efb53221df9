package transform

import (
	"time"
)

// bindZone selects the time zone for timestamps that have none, and warns if UTC is only assumed.
func (r *rules) bindZone(p *plan) {
	p.zone = time.UTC
	if p.timestamp < 0 {
		return
	}
	column := &p.table.Columns[p.timestamp]
	base, _ := parseTypeName(column.Type)
	switch {
	case r.cfg.mysql() && base == "timestamp": // an instant, which the source prints in UTC
	case r.cfg.TimestampZone != nil:
		p.zone = r.cfg.TimestampZone
	case base == "timestamp", base == "timestamp without time zone", base == "datetime":
		p.warn("timestamp column %q of table %s has no time zone and is read as UTC; set %s to the zone that the application writes, or to UTC to confirm",
			column.Name, p.name, r.variable("COLUMN_TIMESTAMP_ZONE"))
	}
}
