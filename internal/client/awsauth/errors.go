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

var fixMissing = fault.Join(
	fault.Do("Give outboxd an IAM role (EKS Pod Identity or IRSA, an ECS task role, an EC2 instance profile), or set AWS_PROFILE, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, in the environment (not in --env-file)."),
	fault.Do("In a container on EC2, the metadata hop limit must be at least 2."))

// explain converts an error from the SDK's credential chain to a *fault.Error if an operator must act, and otherwise
// to a plain error, which callers retry. The result does not quote a successful response or a program's output,
// which contain keys.
func explain(err error) error {
	if _, ok := errors.AsType[*processcreds.ProviderError](err); ok {
		return fault.Config(fault.CodeConfig,
			"Run the profile's credential_process by hand, and check its exit code and its JSON output.",
			nil, "the AWS profile's credential_process returned no credentials")
	}

	status := httpStatus(err)
	temporary := temporaryStatus(status)
	service := "the container credentials endpoint" // the only service whose errors are not an OperationError
	if operation, ok := errors.AsType[*smithy.OperationError](err); ok {
		service = operation.ServiceID
	}
	sentRequest := status != 0 || fromRequest(err)
	if api, ok := errors.AsType[smithy.APIError](err); ok {
		temporary = temporary || temporaryCode(api.ErrorCode())
		firstLine, _, _ := strings.Cut(api.ErrorMessage(), "\n") // later lines can quote the signed request
		err = fmt.Errorf("%s returned HTTP status %d %.100q %.300q", service, status, api.ErrorCode(), firstLine)
	}

	if errors.Is(err, context.Canceled) {
		return fmt.Errorf("get AWS credentials: %w", context.Canceled)
	}
	timedOut := errors.Is(err, context.DeadlineExceeded)
	// Keep only the text. Callers would attribute a wrapped TLS or network error to their own server.
	err = errors.New(err.Error())

	switch {
	case temporary:
		// Retried, whichever service failed.
	case service == imds.ServiceID: // the SDK tries EC2's metadata service last, when nothing else is configured
		return fault.New(fault.CodeConfig, fault.ExitConfig, err, "no AWS credentials were found", fixMissing)
	case status >= 400:
		return fault.New(fault.CodeAccessDenied, fault.ExitConfig, err, "AWS refused to issue credentials",
			fault.Do("Check that the role exists and that its trust policy admits this identity."),
			fault.Run("With an SSO profile, run:", "aws sso login"))
	case !sentRequest && !timedOut: // the cause is local, such as a file or a setting
		return fault.New(fault.CodeConfig, fault.ExitConfig, err, "the AWS credentials cannot be read", fixMissing)
	}
	return fmt.Errorf("get AWS credentials: %w", err)
}

// httpStatus returns the status of the response that caused err, or 0 if there was none.
func httpStatus(err error) int {
	var response interface{ HTTPStatusCode() int }
	if errors.As(err, &response) {
		return response.HTTPStatusCode()
	}
	return 0
}

// fromRequest reports whether err comes from a request to a service, rather than from local configuration or files.
func fromRequest(err error) bool {
	return errors.As(err, new(*smithy.OperationError)) ||
		errors.As(err, new(*url.Error)) ||
		errors.As(err, new(*smithy.DeserializationError))
}

func temporaryStatus(status int) bool {
	return status >= 500 || status == http.StatusTooManyRequests || status == http.StatusRequestTimeout
}

// temporaryCode reports whether an AWS error code means throttling, or that STS cannot reach the identity provider.
func temporaryCode(code string) bool {
	_, throttled := retry.DefaultThrottleErrorCodes[code]
	return throttled || code == "IDPCommunicationError"
}
