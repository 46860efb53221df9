package client

import (
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

func TestFiltersDecideWhetherAChannelCarriesTheOutbox(t *testing.T) {
	t.Parallel()
	type filters = map[string]string
	for _, c := range []struct {
		filters filters
		want    bool
	}{
		{nil, true},
		{filters{"replicate_do_db": "crm,shop"}, true},
		{filters{"replicate_do_db": "crm"}, false},
		{filters{"replicate_ignore_db": "shop"}, false},
		{filters{"replicate_do_db": "shop", "replicate_ignore_db": "shop"}, true},
		{filters{"replicate_do_table": "shop.orders"}, false},
		{filters{"replicate_do_table": "shop.out_box", "replicate_wild_ignore_table": "%.%"}, true},
		{filters{"replicate_ignore_table": "shop.out_box"}, false},
		{filters{"replicate_wild_do_table": `sh_p.out\_%`}, true},
		{filters{"replicate_wild_do_table": `sh\_p.%`}, false},
		{filters{"replicate_wild_ignore_table": "mysql.%"}, true},
	} {
		got := channel{filters: c.filters}.carries(sqltext.TableName{Schema: "shop", Name: "out_box"})
		expect.Equal(t, fmt.Sprint(c.filters), got, c.want)
	}
}
