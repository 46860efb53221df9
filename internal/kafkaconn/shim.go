package kafkaconn

import "github.com/outboxd/outboxd/sink/kafka/connection"

// Former names, until their callers have moved.
type (
	Security          = connection.Security
	TLS               = connection.TLS
	SASL              = connection.SASL
	Tokens            = connection.Tokens
	TokenFile         = connection.TokenFile
	ClientCredentials = connection.ClientCredentials
)

// Former names, until their callers have moved.
const (
	Plain       = connection.Plain
	ScramSHA256 = connection.ScramSHA256
	ScramSHA512 = connection.ScramSHA512
	OAuthBearer = connection.OAuthBearer
)

// Behind is the former name of From.
func (e Extent) Behind(offset int64) Extent { return e.From(offset) }

// Later is the former name of SkipsOlder.
func (e Extent) Later() bool { return e.SkipsOlder() }

// Config is the former name of Cluster.
type Config = Cluster
