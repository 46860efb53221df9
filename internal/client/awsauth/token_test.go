package awsauth

import (
	"encoding/base64"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const rdsAddr = "shop.abc123.eu-west-1.rds.amazonaws.com:5432"

var staticKeys = []string{"AWS_ACCESS_KEY_ID=AKIDTEST", "AWS_SECRET_ACCESS_KEY=canary-key", "AWS_SESSION_TOKEN=canary/+="}

func parameter(t *testing.T, token, name string) string {
	t.Helper()
	_, query, _ := strings.Cut(token, "?")
	values, err := url.ParseQuery(query)
	if err != nil {
		t.Fatal(err)
	}
	return values.Get(name)
}

// The signatures were computed with botocore 1.45.8 and aws-msk-iam-sasl-signer-python 1.0.2, from the same inputs and
// for midnight of 2000-01-01, when a synctest bubble starts.
func TestTokensMatchAWSSigners(t *testing.T) {
	isolate(t, append(staticKeys, "AWS_REGION=us-east-2")...) // the host's region takes precedence
	synctest.Test(t, func(t *testing.T) {
		s := &Signer{}
		rds, err := s.RDSToken(t.Context(), rdsAddr, "relay user+é&x")
		if err != nil || !strings.HasPrefix(rds, rdsAddr+"/?Action=connect&DBUser=relay%20user%2B%C3%A9%26x&") ||
			parameter(t, rds, "X-Amz-Signature") != "659a5a9096ef936af04fcd23745c8e45428a9d78cbfe752d7bd2c4f1a9d34d6b" {
			t.Errorf("RDS token %s, %v", rds, err)
		}
		encoded, err := MSKTokens{s, []string{"alias:9098", "b-1.shop.x1.c2.kafka.eu-west-1.amazonaws.com:9098"}}.Token(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		msk, err := base64.RawURLEncoding.DecodeString(encoded)
		if err != nil || !strings.HasPrefix(string(msk), "https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect&") ||
			parameter(t, string(msk), "X-Amz-Signature") != "e451808d4c1136c4b78e34f64aa7f4519890ffe8b84276017894aaeaf16146c2" {
			t.Errorf("MSK token %s, %v", msk, err)
		}

		time.Sleep(time.Minute)
		if later := token(t, s); parameter(t, later, "X-Amz-Date") != "20000101T000100Z" {
			t.Errorf("the token is not new: %s", later)
		}
	})
}

func TestRegionOfHost(t *testing.T) {
	for host, want := range map[string]string{
		"shop.cluster-abc.ap-southeast-2.rds.amazonaws.com":     "ap-southeast-2",
		"us-east-1.abc.us-gov-west-1.rds.amazonaws.com":         "us-gov-west-1",
		"SHOP.ABC.EU-WEST-1.RDS.AMAZONAWS.COM.":                 "eu-west-1",
		"shop.abc.rds.us-gov-east-1.amazonaws.com":              "us-gov-east-1",
		"shop.abc.us-east-2.rds-fips.amazonaws.com":             "us-east-2",
		"b-1.iam.shop.abc.c2.kafka.eu-west-3.amazonaws.com":     "eu-west-3",
		"b-1.shop.abc.c2.kafka.cn-north-1.amazonaws.com.cn":     "cn-north-1",
		"vpce-1.vpce-svc-2.us-east-1.vpce.amazonaws.com":        "",
		"shop.abc.rds.cn-north-1.amazonaws.com.cn":              "cn-north-1",
		"shop.abc.cn-northwest-1.rds.amazonaws.com.cn":          "cn-northwest-1",
		"boot-abc.c1.kafka-serverless.us-east-1.amazonaws.com":  "us-east-1",
		"b-1-public.shop.abc.c2.kafka.eu-north-1.amazonaws.com": "eu-north-1",
		"shop.global-abc.global.rds.amazonaws.com":              "",
		"db.eu-west-1.example.com":                              "",
		"127.0.0.1":                                             "",
	} {
		if got := regionOf([]string{host + ":1"}); got != want {
			t.Errorf("%s: region %q, want %q", host, got, want)
		}
	}
}

// A host without a region uses the configured one, never that of another host.
func TestRegionOfOtherHosts(t *testing.T) {
	isolate(t, staticKeys...)
	s := &Signer{}
	token(t, s)
	if _, err := s.RDSToken(t.Context(), "db.example:5432", "u"); err == nil || !strings.Contains(err.Error(), "needs a region") {
		t.Errorf("got %v", err)
	}
	t.Setenv("AWS_REGION", "us-east-2")
	got, err := s.RDSToken(t.Context(), "db.example:5432", "u")
	if err != nil || !strings.Contains(parameter(t, got, "X-Amz-Credential"), "/us-east-2/rds-db/") {
		t.Errorf("got %s, %v", got, err)
	}
}
