//go:build !linux

package replconn

import (
	"net"
	"syscall"
	"time"
)

// Socket tuning is implemented only for Linux.

func limitReceiveWindow(_, _ string, _ syscall.RawConn) error { return nil }

func detachFromNetpoller(conn *net.TCPConn) (net.Conn, error) { return conn, nil }

func sleepBriefly(d time.Duration) { time.Sleep(d) }
