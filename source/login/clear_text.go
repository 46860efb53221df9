package login

import (
	"net"

	"github.com/outboxd/outboxd/fault"
)

// RDSBundle is the address of the CA certificates of RDS and Aurora.
const RDSBundle = "https://truststore.pki.rds.amazonaws.com/global/global-bundle.pem"

// Local reports whether a connection to peer stays on this machine, so that it may carry a secret in clear text.
func Local(peer net.Addr) bool {
	switch peer := peer.(type) {
	case *net.TCPAddr:
		return peer.IP.IsLoopback()
	case *net.UnixAddr:
		return true
	}
	return false
}

// ClearTextRefusal is the fault of a remote database that asks for the password or the IAM token itself, although the
// URL has no TLS mode. verified are the URL's parameters that verify the server with the CA in FILE, and unverified is
// the one that sends the secret to whoever answers.
func ClearTextRefusal(iam bool, verified, unverified string) error {
	secret, file := "password", "has the server's CA"
	if iam {
		secret, file = "IAM token", "is a copy of "+RDSBundle
	}
	return fault.New(fault.CodeConfig, fault.ExitConfig, nil, "the database asks for the "+secret+" in clear text, but the source URL does not verify the server",
		fault.Risk("The %s was not sent. Whoever can intercept the connection could have read it.", secret),
		fault.Do("Add %s to OUTBOXD_SOURCE_URL, where FILE %s.", verified, file),
		fault.Do("If you trust the network, add %s instead.", unverified))
}
