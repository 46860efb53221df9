// Package ordertest generates the JSON payloads of a shop's orders, for the allocation budgets and benchmarks of the
// payload formats. No two have quite the same shape: members are optional or null and come in any order, arrays vary in
// length, and text has escapes and characters outside ASCII.
package ordertest

import (
	_ "embed"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// The schemas that every order fits.
var (
	//go:embed order.avsc
	AvroSchema string
	//go:embed order.schema.json
	JSONSchema string
)

// Payloads returns count orders that have about size bytes on average, which must be at least 600. The same arguments
// give the same orders.
func Payloads(count, size int) [][]byte {
	g := generator{rand.New(rand.NewPCG(uint64(count), uint64(size)))}
	payloads := make([][]byte, count)
	for i := range payloads {
		payloads[i] = []byte(g.order(size))
	}
	return payloads
}

type generator struct{ *rand.Rand }

func (g generator) order(size int) string {
	const bytesWithoutLines, bytesPerLine = 416, 112 // on average
	lines := make([]string, 1+g.IntN(2*(size-bytesWithoutLines)/bytesPerLine-1))
	for i := range lines {
		lines[i] = g.line()
	}
	return g.object(
		fmt.Sprintf(`"id": "%08x-%04x-4%03x-8%03x-%012x"`, g.Uint32(), g.IntN(1<<16), g.IntN(1<<12), g.IntN(1<<12), g.Int64N(1<<48)),
		fmt.Sprintf(`"number": %d`, g.Int64N(4e9)),
		fmt.Sprintf(`"placedAt": "2026-03-%02dT%02d:%02d:07.%03dZ"`, 1+g.IntN(28), g.IntN(24), g.IntN(60), g.IntN(1000)),
		`"status": `+g.pick(`"PLACED"`, `"PAID"`, `"SHIPPED"`),
		`"currency": `+g.pick(`"EUR"`, `"USD"`, `"JPY"`),
		`"total": `+g.money(),
		`"customer": `+g.customer(),
		`"shipTo": `+g.address(),
		`"lines": [`+strings.Join(lines, ", ")+"]",
		g.optional(`"tags": `+g.pick(`[]`, `["mobile"]`, `["web", "first-order"]`)),
		g.optional(`"note": `+g.pick(`null`, `"Ring twice.\nThe \"side\" door"`, `"Bitte nicht vor 9 Uhr, danke schön 🙏"`)),
	)
}

func (g generator) customer() string {
	return g.object(
		fmt.Sprintf(`"id": %d`, 1+g.IntN(1e6)),
		`"name": `+g.pick(`"Ada Lovelace"`, `"Zoë Müller"`, `"山田 太郎"`, `"Ren\u00e9 O'Neil"`),
		fmt.Sprintf(`"email": "customer%d@example.com"`, g.IntN(1e6)),
		g.optional(`"phone": `+g.pick(`null`, `"+49 30 901820"`)),
	)
}

func (g generator) address() string {
	return g.object(
		fmt.Sprintf(`"street": "%d %s"`, 1+g.IntN(200), g.pick("Market Street", "Große Straße", `Rue de l'Église 3\/B`)),
		`"city": `+g.pick(`"London"`, `"São Paulo"`, `"Köln"`),
		fmt.Sprintf(`"postalCode": "%05d"`, g.IntN(1e5)),
		`"country": `+g.pick(`"GB"`, `"BR"`, `"DE"`),
	)
}

func (g generator) line() string {
	return g.object(
		fmt.Sprintf(`"sku": "SKU-%06d"`, g.IntN(1e6)),
		`"title": `+g.pick(`"Espresso cups, set of 4"`, `"Monitor 27\" matte"`, `"Crème brûlée torch"`, `"USB-C cable"`),
		fmt.Sprintf(`"quantity": %d`, 1+g.IntN(12)),
		`"price": `+g.money(),
		g.optional(`"discount": `+g.pick(`null`, `0.1`, `0.25`)),
		g.optional(`"gift": `+g.pick(`true`, `false`)),
	)
}

func (g generator) money() string { return fmt.Sprintf("%d.%02d", g.IntN(500), g.IntN(100)) }

func (g generator) pick(choices ...string) string { return choices[g.IntN(len(choices))] }

// optional returns member or "", which object leaves out.
func (g generator) optional(member string) string { return g.pick(member, member, "") }

func (g generator) object(members ...string) string {
	members = slices.DeleteFunc(members, func(m string) bool { return m == "" })
	g.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	return "{" + strings.Join(members, ", ") + "}"
}
