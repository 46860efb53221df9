// Package bridge gives internal/selftest/simulation the lease and snapshot code that the sources share, which Go lets only
// packages under source/ import. It is in testdata so that it is not part of the public API.
package bridge

import (
	"github.com/outboxd/outboxd/source/internal/lease"
	"github.com/outboxd/outboxd/source/internal/snapshot"
)

// Lease is that of package lease.
type Lease = lease.Lease

// The types of package snapshot.
type (
	SnapshotConfig   = snapshot.Config
	SnapshotCursor   = snapshot.Cursor
	SnapshotProgress = snapshot.Progress
	SnapshotTable    = snapshot.Table
	SnapshotWriter   = snapshot.Writer
)

// The durations of package lease.
var (
	LeaseIdleTimeout = lease.IdleTimeout
	LeaseValidity    = lease.Validity
)

// The functions of both packages.
var (
	AcquireLease        = lease.Acquire
	ParseSnapshotCursor = snapshot.ParseCursor
	StartSnapshot       = snapshot.Start
)
