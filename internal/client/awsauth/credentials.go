package awsauth

import (
	"cmp"
	"context"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/ec2rolecreds"
	"github.com/aws/aws-sdk-go-v2/credentials/endpointcreds"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/smithy-go/logging"

	"github.com/outboxd/outboxd/fault"
)

const (
	retrieveTimeout = 8 * time.Second
	// requestTimeout bounds each HTTP request. The SDK continues a refresh after its caller's context ends, and later
	// callers wait for that same refresh.
	requestTimeout = 5 * time.Second
	// While the cached credentials are valid for longer than ampleValidity, retrieve waits only refreshWait for their
	// refresh. After that timeout the SDK returns the cached credentials, provided that they have over a minute left.
	ampleValidity = 2 * time.Minute
	refreshWait   = time.Second
)

// Signer creates IAM authentication tokens. All of a connector's connections share one Signer, and thus its AWS
// credentials. It is safe for concurrent use.
type Signer struct {
	// SessionName names an assumed role's sessions, unless the AWS configuration does. The SDK would choose a new
	// name at each refresh. MSK regards that as another principal, and refuses to reauthenticate a connection.
	SessionName string

	mu    sync.Mutex
	chain *chain // nil until it is needed
}

// resolve returns the credentials and the region with which to sign a token for the servers at addrs.
func (s *Signer) resolve(ctx context.Context, addrs []string) (aws.Credentials, string, error) {
	ctx, cancel := context.WithTimeout(ctx, retrieveTimeout)
	defer cancel()
	credentials, region, err := s.retrieve(ctx, addrs)
	if err == nil && expired(credentials) { // retrieve has discarded the chain, so a new one reports the real error
		return s.retrieve(ctx, addrs)
	}
	return credentials, region, err
}

// retrieve is one attempt of resolve. It discards the chain if using it again would not yield current credentials.
func (s *Signer) retrieve(ctx context.Context, addrs []string) (aws.Credentials, string, error) {
	region := regionOf(addrs)
	loaded, err := s.load(ctx, region)
	if err != nil {
		return aws.Credentials{}, "", err
	}
	region = cmp.Or(region, loaded.region)
	if region == "" {
		s.discard(loaded)
		return aws.Credentials{}, "", fault.Config(fault.CodeConfig,
			"Use the endpoint that AWS shows for the server, or set AWS_REGION in the environment (not in --env-file).",
			nil, "IAM authentication needs a region, but none is configured and %s names none", strings.Join(addrs, ","))
	}

	credentials, err := loaded.retrieve(ctx)
	// The SDK reads a credentials file only once, so it would miss rotated keys.
	fromFile := strings.HasPrefix(credentials.Source, "SharedConfigCredentials")
	// A timeout is not a failure, because the SDK is still refreshing.
	failed := err != nil && ctx.Err() == nil
	if fromFile || failed || expired(credentials) {
		s.discard(loaded)
	}
	if err != nil {
		return aws.Credentials{}, "", explain(err)
	}
	return credentials, region, nil
}

// expired reports whether the SDK has hidden a failed refresh by returning the previous credentials. The server would
// reject them as if a policy were missing. Those of an EC2 instance are exempt: AWS extends them during an outage.
func expired(c aws.Credentials) bool { return c.Expired() && c.Source != ec2rolecreds.ProviderName }

// load returns the chain, loading it if necessary. STS is called in serverRegion if no region is configured.
func (s *Signer) load(ctx context.Context, serverRegion string) (*chain, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.chain != nil {
		return s.chain, nil
	}
	cfg, err := s.loadConfig(ctx, "") // first without a region, to learn whether one is configured
	configured := cfg.Region
	if err == nil && configured == "" {
		cfg, err = s.loadConfig(ctx, serverRegion)
	}
	if err != nil {
		return nil, fault.Config(fault.CodeConfig,
			"Correct the AWS_* variables, or the profile in the AWS configuration files.",
			err, "the AWS configuration is invalid")
	}
	s.chain = &chain{credentials: cfg.Credentials, region: configured}
	return s.chain, nil
}

// discard makes the next token load the configuration again, unless c has already been replaced.
func (s *Signer) discard(c *chain) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.chain == c {
		s.chain = nil
	}
}

func (s *Signer) loadConfig(ctx context.Context, region string) (aws.Config, error) {
	client := awshttp.NewBuildableClient().WithTimeout(requestTimeout).WithTransportOptions(func(t *http.Transport) {
		t.DisableKeepAlives = true // refreshes are many minutes apart
	})
	return config.LoadDefaultConfig(ctx,
		config.WithRegion(region),
		config.WithLogger(logging.Nop{}), // the default writes plain text to stderr
		config.WithHTTPClient(client),
		config.WithEndpointCredentialOptions(func(o *endpointcreds.Options) { o.HTTPClient = client }),
		config.WithWebIdentityRoleCredentialOptions(func(o *stscreds.WebIdentityRoleOptions) {
			o.RoleSessionName = cmp.Or(o.RoleSessionName, s.SessionName)
		}),
		config.WithAssumeRoleCredentialOptions(func(o *stscreds.AssumeRoleOptions) {
			o.RoleSessionName = cmp.Or(o.RoleSessionName, s.SessionName)
		}),
	)
}

// chain is a loaded AWS configuration, with the SDK's chain of credential providers.
type chain struct {
	credentials aws.CredentialsProvider // caches and refreshes
	region      string                  // empty if none is configured
	expires     atomic.Int64            // Unix time at which the cached credentials expire
}

// retrieve returns the cached credentials, refreshing them if that is due.
func (c *chain) retrieve(ctx context.Context) (aws.Credentials, error) {
	if time.Until(time.Unix(c.expires.Load(), 0)) > ampleValidity {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, refreshWait)
		defer cancel()
	}
	credentials, err := c.credentials.Retrieve(ctx)
	if err == nil && credentials.CanExpire {
		c.expires.Store(credentials.Expires.Unix())
	}
	return credentials, err
}
