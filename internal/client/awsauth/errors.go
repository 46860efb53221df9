package awsauth

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
	"github.com/aws/aws-sdk-go-v2/feature/ec2/imds"
	"github.com/aws/smithy-go"

	"github.com/outboxd/outboxd/fault"
)

const (
	fixMissing = "Give outboxd an IAM role (EKS Pod Identity or IRSA, an ECS task role, an EC2 instance profile), " +
		"or set AWS_PROFILE, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, in the environment (not in --env-file). In a container on EC2, the metadata hop limit must be at least 2."
	fixRefused = "Check that the role exists and that its trust policy admits this identity. With an SSO profile, run `aws sso login`."
)

// explain classifies an error from the credential chain. The result does not quote a successful response or a
// program's output, which contain keys.
func explain(err error) error {
	if _, ok := errors.AsType[*processcreds.ProviderError](err); ok {
		return fault.Config(fault.CodeConfig, "Run the profile's credential_process by hand, and check its exit code and its JSON output.", nil,
			"the AWS profile's credential_process returned no credentials")
	}
	var status int
	var response interface{ HTTPStatusCode() int }
	if errors.As(err, &response) {
		status = response.HTTPStatusCode()
	}
	temporary := status >= 500 || status == http.StatusTooManyRequests || status == http.StatusRequestTimeout
	service := "the container credentials endpoint" // the only one whose errors lack an operation
	operation, requested := errors.AsType[*smithy.OperationError](err)
	if requested {
		service = operation.ServiceID
	}
	requested = requested || status != 0 || errors.As(err, new(*url.Error)) || errors.As(err, new(*smithy.DeserializationError))
	if api, ok := errors.AsType[smithy.APIError](err); ok {
		_, throttled := retry.DefaultThrottleErrorCodes[api.ErrorCode()]
		temporary = temporary || throttled || api.ErrorCode() == "IDPCommunicationError"
		message, _, _ := strings.Cut(api.ErrorMessage(), "\n") // later lines can quote the signed request
		err = fmt.Errorf("%s returned HTTP status %d %.100q %.300q", service, status, api.ErrorCode(), message)
	}
	if errors.Is(err, context.Canceled) {
		return fmt.Errorf("get AWS credentials: %w", context.Canceled)
	}
	timedOut := errors.Is(err, context.DeadlineExceeded)
	err = errors.New(err.Error()) // callers would attribute a TLS or network error in the chain to their own server
	switch {
	case temporary:
	case service == imds.ServiceID: // the end of the chain
		return fault.Config(fault.CodeConfig, fixMissing, err, "no AWS credentials were found")
	case status >= 400:
		return fault.Config(fault.CodeAccessDenied, fixRefused, err, "AWS refused to issue credentials")
	case !requested && !timedOut:
		return fault.Config(fault.CodeConfig, fixMissing, err, "the AWS credentials cannot be read")
	}
	return fmt.Errorf("get AWS credentials: %w", err)
}
