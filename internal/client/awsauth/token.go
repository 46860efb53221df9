// Package awsauth creates the tokens with which Amazon RDS and Amazon MSK authenticate an IAM identity.
//
// A token is a presigned request, valid for 15 minutes, that the server verifies with IAM. Signing needs no network,
// so every connection gets a new token. Only the credentials are cached. They come from the AWS SDK's default chain,
// which is not loaded before the first token is requested.
package awsauth

import (
	"context"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
)

const (
	tokenSeconds = "900" // 15 minutes
	// emptySHA256 is the hash of a request without a body.
	emptySHA256 = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
)

// RDSToken returns the password with which user connects to the RDS or Aurora endpoint addr, given as host:port.
// Errors that retrying cannot fix are of type *fault.Error.
func (s *Signer) RDSToken(ctx context.Context, addr, user string) (string, error) {
	credentials, region, err := s.resolve(ctx, []string{addr})
	if err != nil {
		return "", err
	}
	query := url.Values{"Action": {"connect"}, "DBUser": {user}}
	signed, err := presign(ctx, credentials, "rds-db", region, addr, query)
	return strings.TrimPrefix(signed, "https://"), err
}

// MSKTokens supplies the OAUTHBEARER tokens for an MSK cluster. It implements kafkaconn.Tokens.
type MSKTokens struct {
	Signer  *Signer
	Brokers []string // host:port; they determine the region
}

// Token returns a new token. Errors that retrying cannot fix are of type *fault.Error.
func (m MSKTokens) Token(ctx context.Context) (string, error) {
	credentials, region, err := m.Signer.resolve(ctx, m.Brokers)
	if err != nil {
		return "", err
	}
	query := url.Values{"Action": {"kafka-cluster:Connect"}}
	signed, err := presign(ctx, credentials, "kafka-cluster", region, "kafka."+region+".amazonaws.com", query)
	if err != nil {
		return "", err
	}
	signed += "&User-Agent=outboxd" // AWS's own signers also add it after signing
	return base64.RawURLEncoding.EncodeToString([]byte(signed)), nil
}

// Refused does nothing, because tokens are not cached.
func (MSKTokens) Refused(string) {}

// presign returns the URL of a GET request, with a Signature Version 4 in its query.
func presign(ctx context.Context, credentials aws.Credentials, service, region, host string, query url.Values) (string, error) {
	query.Set("X-Amz-Expires", tokenSeconds)
	request := &http.Request{
		Method: http.MethodGet,
		Header: http.Header{},
		URL:    &url.URL{Scheme: "https", Host: host, Path: "/", RawQuery: query.Encode()},
	}
	signed, _, err := v4.NewSigner().PresignHTTP(ctx, credentials, request, emptySHA256, service, region, time.Now())
	if err != nil {
		return "", fmt.Errorf("sign an IAM token: %w", err)
	}
	return signed, nil
}

// endpointRegion matches the end of names such as db.id.eu-west-1.rds.amazonaws.com and
// b-1.name.id.c2.kafka.eu-west-1.amazonaws.com.
var endpointRegion = sync.OnceValue(func() *regexp.Regexp {
	const region = `([a-z]+(?:-[a-z]+)+-[0-9]+)`
	return regexp.MustCompile(`\.` + region + `\.(?:rds(?:-fips)?\.)?(?:amazonaws\.com(?:\.cn)?|api\.aws)\.?$`)
})

// regionOf returns the region in the first of addrs that is an AWS endpoint, or "".
func regionOf(addrs []string) string {
	for _, addr := range addrs {
		host, _, _ := net.SplitHostPort(addr)
		if m := endpointRegion().FindStringSubmatch(strings.ToLower(host)); m != nil {
			return m[1]
		}
	}
	return ""
}
