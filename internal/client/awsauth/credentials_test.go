package awsauth

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"

	"github.com/outboxd/outboxd/fault"
)

const roleARN = "arn:aws:iam::111122223333:role/relay"

// isolate replaces the machine's AWS configuration by settings, and disables instance metadata.
func isolate(t *testing.T, settings ...string) {
	t.Helper()
	for _, e := range os.Environ() {
		if name, _, _ := strings.Cut(e, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	base := []string{"AWS_EC2_METADATA_DISABLED=true", "AWS_CONFIG_FILE=" + os.DevNull, "AWS_SHARED_CREDENTIALS_FILE=" + os.DevNull, "AWS_MAX_ATTEMPTS=1", "HOME=" + t.TempDir()}
	for _, setting := range append(base, settings...) {
		name, value, _ := strings.Cut(setting, "=")
		t.Setenv(name, value)
	}
}

func file(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func serve(t *testing.T, handler http.HandlerFunc) string {
	t.Helper()
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.URL
}

// irsa returns the variables of a pod whose STS endpoint is at url. They name no region.
func irsa(t *testing.T, url string) []string {
	t.Helper()
	return []string{"AWS_ROLE_ARN=" + roleARN, "AWS_WEB_IDENTITY_TOKEN_FILE=" + file(t, "canary-jwt"), "AWS_ENDPOINT_URL_STS=" + url}
}

// issue responds to an STS request with credentials whose access key ID is the session name.
func issue(w http.ResponseWriter, r *http.Request, life time.Duration) {
	fmt.Fprintf(w, `<%[1]sResponse><%[1]sResult><Credentials><AccessKeyId>%s</AccessKeyId><SecretAccessKey>canary-key</SecretAccessKey>
		<SessionToken>canary-session</SessionToken><Expiration>%s</Expiration></Credentials></%[1]sResult></%[1]sResponse>`,
		r.FormValue("Action"), r.FormValue("RoleSessionName"), time.Now().Add(life).UTC().Format(time.RFC3339))
}

func token(t *testing.T, s *Signer) string {
	t.Helper()
	token, err := s.RDSToken(t.Context(), rdsAddr, "relay")
	if err != nil {
		t.Error(err)
	}
	return token
}

func accessKey(t *testing.T, s *Signer) string {
	t.Helper()
	id, _, _ := strings.Cut(parameter(t, token(t, s), "X-Amz-Credential"), "/")
	return id
}

func TestCredentialsAreShared(t *testing.T) {
	var requests atomic.Int64
	isolate(t, irsa(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		issue(w, r, time.Hour)
	}))...)
	s := &Signer{SessionName: "outboxd-shop"}
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() { token(t, s) })
	}
	all.Wait()
	if _, err := (MSKTokens{s, []string{"b-1.a.b.c2.kafka.us-east-1.amazonaws.com:9098"}}).Token(t.Context()); err != nil || requests.Load() != 1 {
		t.Errorf("%d STS requests, %v", requests.Load(), err)
	}
}

func TestSessionName(t *testing.T) {
	sts := serve(t, func(w http.ResponseWriter, r *http.Request) { issue(w, r, 30*time.Second) }) // refreshed at each use
	profile := func(more string) []string {
		return []string{"AWS_ENDPOINT_URL_STS=" + sts, "AWS_CONFIG_FILE=" + file(t,
			"[profile keys]\naws_access_key_id=a\naws_secret_access_key=b\n[default]\nsource_profile=keys\nrole_arn="+roleARN+"\n"+more)}
	}
	for name, c := range map[string]struct {
		settings []string
		want     string
	}{
		"IRSA":                  {irsa(t, sts), "outboxd-shop"},
		"IRSA with a name":      {append(irsa(t, sts), "AWS_ROLE_SESSION_NAME=mine"), "mine"},
		"a profile":             {profile(""), "outboxd-shop"},
		"a profile with a name": {profile("role_session_name=mine"), "mine"},
	} {
		t.Run(name, func(t *testing.T) {
			isolate(t, c.settings...)
			s := &Signer{SessionName: "outboxd-shop"}
			if first, second := accessKey(t, s), accessKey(t, s); first != c.want || second != c.want {
				t.Errorf("sessions %q and %q, want %q", first, second, c.want)
			}
		})
	}
}

func TestContainerCredentialsAreRefreshed(t *testing.T) {
	var issued atomic.Int64
	isolate(t, "AWS_CONTAINER_CREDENTIALS_FULL_URI="+serve(t, func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"AccessKeyId":"key%d","SecretAccessKey":"s","Token":"t","Expiration":%q}`, issued.Add(1), time.Now().Add(30*time.Second).Format(time.RFC3339))
	}))
	s := &Signer{}
	if first, second := accessKey(t, s), accessKey(t, s); first != "key1" || second != "key2" {
		t.Errorf("signed with %s and %s", first, second)
	}
}

func TestCredentialsFileIsReread(t *testing.T) {
	path := file(t, "")
	isolate(t, "AWS_SHARED_CREDENTIALS_FILE="+path)
	s := &Signer{}
	if _, err := s.RDSToken(t.Context(), rdsAddr, "relay"); !fault.Is(err, fault.CodeConfig) {
		t.Errorf("with an empty file: %v", err)
	}
	for _, id := range []string{"old", "new"} {
		if err := os.WriteFile(path, []byte("[default]\naws_secret_access_key=s\naws_access_key_id="+id), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := accessKey(t, s); got != id {
			t.Errorf("signed with %s, want %s", got, id)
		}
	}
}

// Cached credentials bridge an outage of STS. Once they have expired, the outage is reported.
func TestSTSOutage(t *testing.T) {
	var down atomic.Bool
	isolate(t, irsa(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		if down.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		issue(w, r, 30*time.Second)
	}))...)
	s := &Signer{}
	token(t, s)
	down.Store(true)
	token(t, s)

	s.chain.credentials = expiredProvider{}
	if _, err := s.RDSToken(t.Context(), rdsAddr, "relay"); err == nil || fault.As(err) != nil || !strings.Contains(err.Error(), "503") {
		t.Errorf("with expired credentials: %v", err)
	}
	down.Store(false)
	token(t, s)
}

// expiredProvider behaves as the SDK's cache does between attempts to refresh.
type expiredProvider struct{}

func (expiredProvider) Retrieve(context.Context) (aws.Credentials, error) {
	return aws.Credentials{AccessKeyID: "a", SecretAccessKey: "b", CanExpire: true, Expires: time.Now().Add(-time.Second)}, nil
}

func TestCredentialErrors(t *testing.T) {
	respond := func(status int, body string) string {
		return serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			_, _ = io.WriteString(w, body)
		})
	}
	sts := func(status int, code string) []string {
		return irsa(t, respond(status, "<ErrorResponse><Error><Code>"+code+"</Code><Message>reason\ncanary-request</Message></Error></ErrorResponse>"))
	}
	const closed = "http://127.0.0.1:1" // the port of a closed test server could go to the next one
	untrusted := httptest.NewTLSServer(nil)
	defer untrusted.Close()
	const retried = ""
	for name, c := range map[string]struct {
		settings   []string
		code, text string
	}{
		"no credentials":       {nil, fault.CodeConfig, "no AWS credentials were found"},
		"an unknown profile":   {[]string{"AWS_PROFILE=typo"}, fault.CodeConfig, "typo"},
		"no token file":        {append(irsa(t, closed), "AWS_WEB_IDENTITY_TOKEN_FILE="+t.TempDir()+"/missing"), fault.CodeConfig, "/missing"},
		"malformed output":     {[]string{"AWS_CONFIG_FILE=" + file(t, "[default]\ncredential_process=echo canary-key")}, fault.CodeConfig, "credential_process"},
		"an untrusting role":   {sts(403, "AccessDenied"), fault.CodeAccessDenied, `"AccessDenied" "reason"`},
		"a refusing agent":     {[]string{"AWS_CONTAINER_CREDENTIALS_FULL_URI=" + respond(403, "no")}, fault.CodeAccessDenied, "403"},
		"a failing agent":      {[]string{"AWS_CONTAINER_CREDENTIALS_FULL_URI=" + respond(501, "")}, retried, "501"},
		"an absent agent":      {[]string{"AWS_CONTAINER_CREDENTIALS_FULL_URI=" + closed}, retried, "refused"},
		"a truncating agent":   {[]string{"AWS_CONTAINER_CREDENTIALS_FULL_URI=" + respond(200, `{"SecretAccessKey":"canary-key`)}, retried, "EOF"},
		"STS fails":            {sts(500, "InternalFailure"), retried, "500"},
		"STS throttles":        {sts(400, "Throttling"), retried, "Throttling"},
		"the issuer is down":   {sts(400, "IDPCommunicationError"), retried, "IDPCommunicationError"},
		"STS is unreachable":   {irsa(t, closed), retried, "refused"},
		"STS is not trusted":   {irsa(t, untrusted.URL), retried, "certificate"},
		"a truncated response": {irsa(t, respond(200, "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials><SecretAccessKey>canary-key")), retried, "STS"},
	} {
		t.Run(name, func(t *testing.T) {
			isolate(t, c.settings...)
			_, err := (&Signer{}).RDSToken(t.Context(), rdsAddr, "relay")
			code := retried
			if f := fault.As(err); f != nil {
				code = f.Code
			}
			if err == nil || code != c.code || !strings.Contains(err.Error(), c.text) || strings.Contains(err.Error(), "canary") {
				t.Errorf("got %v, want code %q and %q", err, c.code, c.text)
			}
			if errors.As(err, new(*tls.CertificateVerificationError)) {
				t.Error("the error would pass for a problem with the database's certificate")
			}
		})
	}
}

func TestCancellationEndsTheWait(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	release := make(chan struct{})
	isolate(t, irsa(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		cancel()
		<-release
		issue(w, r, time.Hour)
	}))...)
	s := &Signer{}
	_, err := s.RDSToken(ctx, rdsAddr, "relay")
	close(release)
	if !errors.Is(err, context.Canceled) || fault.As(err) != nil {
		t.Errorf("got %v", err)
	}
	token(t, s)
}

// The SDK's refresh outlives its caller, so a request that never ends would block every later token.
func TestSilentSTSTimesOut(t *testing.T) {
	var requests atomic.Int64
	isolate(t, irsa(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.ParseForm() == nil && requests.Add(1) == 1 {
			<-r.Context().Done()
			return
		}
		issue(w, r, time.Hour)
	}))...)
	s := &Signer{}
	if _, err := s.RDSToken(t.Context(), rdsAddr, "relay"); err == nil || fault.As(err) != nil {
		t.Errorf("got %v", err)
	}
	token(t, s)
}

// A refresh ahead of the expiry must not use up the time of the connection attempt or checkpoint save that triggers it.
func TestSlowRefreshDoesNotDelayToken(t *testing.T) {
	var requests atomic.Int64
	returned := make(chan struct{})
	isolate(t, irsa(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.ParseForm() != nil || requests.Add(1) != 2 {
			issue(w, r, 4*time.Minute) // the SDK refreshes these at their next use
			return
		}
		<-returned
		r.Form.Set("RoleSessionName", "refreshed")
		issue(w, r, time.Hour)
	}))...)
	s := &Signer{}
	token(t, s)
	token(t, s)
	close(returned)
	for began := time.Now(); accessKey(t, s) != "refreshed"; time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > retrieveTimeout {
			t.Fatal("the token was returned only after the refresh had timed out")
		}
	}
}
