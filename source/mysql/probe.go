package mysql

import (
	"context"
	"errors"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
)

// probe runs the checks that a stream makes on its first events: that the position is a transaction
// boundary, and that the server was not reset since. It uses its own dump and decodes no rows.
func (s *Source) probe(ctx context.Context, from Start) error {
	if from.ByGTID && !from.VerifyLast {
		return nil
	}
	noTables := s.part(func(string) bool { return false })
	dec, err := newDecoder(noTables, from, zap.NewNop())
	if err != nil {
		return err
	}
	noTables.answer(ctx, dec, func() {})
	dec.recall = noTables.recall(ctx, func() {})
	from.Auxiliary = true
	conn, checksummed, err := s.OpenDump(ctx, from)
	if fault.Is(err, fault.CodeGrantMissing) {
		return nil // verify may run with SELECT alone; check and run report the privilege themselves
	}
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	st := newStream(conn, dec, nil, nil)
	st.silence, dec.Checksummed, dec.Flush = s.cfg.Silence, checksummed, nil
	for err == nil && (dec.began.kind == 0 || dec.await || dec.mismatch != nil) {
		var packet []byte
		if packet, err = st.await(); err == nil {
			err = st.take(packet)
		}
	}
	switch {
	case err == nil, errors.Is(err, errEnded):
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	}
	return err
}
