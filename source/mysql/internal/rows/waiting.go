package rows

import (
	"context"

	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

// WaitingCommits implements database.TableReader. The server only counts the sessions that wait, so the number of
// acknowledged commits identifies the first of them.
func (r *Reader) WaitingCommits(ctx context.Context) ([]string, error) {
	q, err := r.Client.Refresh(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	status, err := q.Show(ctx, "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync%'")
	if err != nil {
		return nil, client.Explain(err)
	}
	for _, prefix := range []string{"rpl_semi_sync_source_", "rpl_semi_sync_master_"} {
		if sessions := status[prefix+"wait_sessions"]; sessions != "" && sessions != "0" {
			return []string{status[prefix+"yes_tx"]}, nil
		}
	}
	return nil, nil
}
