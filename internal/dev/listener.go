package dev

import "go.uber.org/zap"

// listenError means that the configured HTTP address cannot be used.
type listenError struct{ error }

func (e listenError) Unwrap() error { return e.error }

// listener is the HTTP server of `outboxd dev`. It is open only while rows are being published, so that a response
// means ready. That matters because `outboxd status`, the only health check that the container image can run, succeeds
// whenever it gets a response.
type listener struct {
	serve func() (shutdown func(), err error)
	// optional is set for the default address, which the application under development often occupies.
	optional bool
	log      *zap.Logger

	shutdown func() // nil while closed
}

// open starts serving, unless it has already. If an optional address is taken, it only warns.
func (l *listener) open() (err error) {
	if l.shutdown != nil {
		return nil
	}
	l.shutdown, err = l.serve()
	switch {
	case err == nil:
		return nil
	case !l.optional:
		return listenError{err}
	}
	l.log.Warn("continuing without the status page", zap.Error(err),
		zap.String("fix", "To get it, set OUTBOXD_HTTP_ADDR to a free address."))
	l.shutdown = func() {} // count as open, so that the warning is not repeated
	return nil
}

func (l *listener) close() {
	if l.shutdown != nil {
		l.shutdown()
		l.shutdown = nil
	}
}
