// Command outboxd-msk-token keeps an AWS MSK IAM token up to date in a file, for use with
// OUTBOXD_KAFKA_SASL_OAUTH_TOKEN_FILE. It remains for existing deployments: with
// OUTBOXD_KAFKA_SASL_MECHANISM=AWS_MSK_IAM, outboxd creates these tokens itself.
//
// Credentials come from the SDK's default chain: the environment, a profile, or the role of the
// pod or instance. The token is a presigned request, valid for 15 minutes, from AWS's signer
// (github.com/aws/aws-msk-iam-sasl-signer-go).
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/aws/aws-msk-iam-sasl-signer-go/signer"
)

const (
	refreshMargin = 5 * time.Minute // how long before a token expires it is replaced
	retryDelay    = 10 * time.Second
)

func main() {
	region := flag.String("region", os.Getenv("AWS_REGION"), "AWS `REGION` of the cluster; AWS_REGION is the default")
	file := flag.String("file", "", "`FILE` to write the token to")
	once := flag.Bool("once", false, "write one token and exit")
	flag.Parse()
	log := slog.New(slog.NewJSONHandler(os.Stderr, nil))
	if *region == "" || *file == "" || flag.NArg() > 0 {
		log.Error("--file FILE is required, and so is --region REGION or AWS_REGION")
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *region, *file, *once, log); err != nil {
		log.Error("stopped", "error", err.Error())
		os.Exit(1)
	}
}

// run writes tokens to file until ctx ends, or only one. After a failure it keeps retrying,
// because the previous token in the file may still be valid.
func run(ctx context.Context, region, file string, once bool, log *slog.Logger) error {
	for {
		until, err := refresh(ctx, region, file)
		wait := retryDelay
		switch {
		case err == nil:
			wait = max(time.Until(until)-refreshMargin, retryDelay)
			log.Info("token written", "file", file, "good_until", until.UTC().Format(time.RFC3339))
		case ctx.Err() == nil:
			log.Warn("cannot refresh the token; retrying", "error", err.Error(), "in", wait.String())
		}
		if once {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(wait):
		}
	}
}

// refresh atomically replaces file with a new token, readable only by its owner, and returns when the token expires.
func refresh(ctx context.Context, region, file string) (time.Time, error) {
	token, until, err := signer.GenerateAuthToken(ctx, region)
	if err != nil {
		return time.Time{}, fmt.Errorf("generate a token: %w", err)
	}
	if err := replaceFile(file, token); err != nil {
		return time.Time{}, fmt.Errorf("write the token: %w", err)
	}
	return time.UnixMilli(until), nil
}

// replaceFile writes a temporary file and renames it, so that a reader never sees a part of the content.
func replaceFile(path, content string) error {
	next, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".") // with mode 0600
	if err != nil {
		return err
	}
	defer os.Remove(next.Name()) //nolint:errcheck // fails after a successful rename

	_, writeErr := next.WriteString(content)
	closeErr := next.Close()
	if err := cmp.Or(writeErr, closeErr); err != nil {
		return err
	}
	return os.Rename(next.Name(), path)
}
