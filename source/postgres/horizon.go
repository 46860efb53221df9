package postgres

import (
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
)

// horizon is what a stream can't tell by itself, for keepalives say how far the server has read: where the log
// ends. It outlives the stream.
type horizon struct {
	end, before atomic.Uint64 // LSN, as it was last asked for and the time before that

	// A server that was silent for too long on its way to a place gets longer, until it is there.
	silence time.Duration
	until   pglogrepl.LSN
}

// pageBytes is the size of the log's pages. The server may have written it up to the end of one, in the
// middle of a record: that is no commit's, and can't be read yet.
const pageBytes = 8192

// seen notes where the log ends now.
func (h *horizon) seen(end pglogrepl.LSN) {
	if end%pageBytes != 0 {
		h.before.Store(h.end.Swap(uint64(end)))
	}
}

// reached tells whether at is the log's end. For a stream that was there already (was), the end
// told one question earlier is enough: on a busy server the newest log takes a moment to arrive.
func (h *horizon) reached(at pglogrepl.LSN, was bool) bool {
	if was {
		return uint64(at) >= h.before.Load()
	}
	return uint64(at) >= h.end.Load()
}

// patience is how long the server may be silent behind at.
func (h *horizon) patience(at pglogrepl.LSN) time.Duration {
	if at < h.until {
		return h.silence
	}
	return silenceLimit
}

// silent gives the server twice the time from now on. PostgreSQL before 16 says nothing while it decodes a table that
// was written anew (REFRESH MATERIALIZED VIEW, some of ALTER TABLE), and begins again with each stream.
func (h *horizon) silent(at pglogrepl.LSN) {
	h.silence, h.until = min(2*h.patience(at), silenceMost), max(at+1, pglogrepl.LSN(h.end.Load()))
}
