// This file retries S3 requests after transient faults, and explains the errors that remain.

package bucket

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// maxAttempts limits the attempts of a request. Their delays add up to two minutes, which
	// outlasts the restart of a store.
	maxAttempts = 10
	// maxFirstAttempts is the limit while the store has never responded. The endpoint is then
	// probably wrong, and a user should not wait long to learn that.
	maxFirstAttempts = 5
	// maxRetryAfter limits the delay that a store can request.
	maxRetryAfter = 2 * time.Minute
)

// retryBackoff is the delay between attempts.
var retryBackoff = timeutil.Backoff{Min: 500 * time.Millisecond, Max: 30 * time.Second}

// transientCodes lists the S3 error codes that a retry can fix, whatever the HTTP status is.
var transientCodes = []string{
	"BadDigest", "IncompleteBody", "InternalError", "OperationAborted", "RequestLimitExceeded", "RequestThrottled",
	"RequestTimeout", "ServiceUnavailable", "SlowDown", "Throttling", "ThrottlingException", "XAmzContentSHA256Mismatch",
}

// call runs request, which sends one request with the given client, until it succeeds, fails
// permanently or runs out of attempts.
func (b *Bucket) call(ctx context.Context, request func(*attempt, *minio.Core) error) error {
	for number := 1; ; number++ {
		a, client, err := b.newAttempt(ctx)
		if err != nil {
			return err
		}
		if err = request(a, client); err != nil || !a.streaming {
			a.close()
		}
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case !a.isTransient(err):
			return a.explain(err)
		case number == maxAttempts || number == maxFirstAttempts && !b.responded.Load():
			return fmt.Errorf("%w (tried %d times)", a.explain(err), number)
		}
		if !timeutil.Sleep(ctx, retryDelay(number, a.header.Get("Retry-After"), time.Now())) {
			return context.Cause(ctx)
		}
	}
}

// retryDelay returns the delay after a failed attempt, counted from 1. retryAfter is the response's
// Retry-After header, in seconds or as a date.
func retryDelay(attempt int, retryAfter string, now time.Time) time.Duration {
	requested := timeutil.RetryAfter(retryAfter, now)
	return max(retryBackoff.Delay(attempt), min(requested, maxRetryAfter))
}

// isTransient reports whether another attempt may succeed after this one failed with err.
func (a *attempt) isTransient(err error) bool {
	if a.networkErr != nil {
		_, badCertificate := errors.AsType[*tls.CertificateVerificationError](a.networkErr)
		_, notTLS := errors.AsType[tls.RecordHeaderError](a.networkErr)
		return !badCertificate && !notTLS
	}
	switch a.status {
	case http.StatusRequestTimeout, http.StatusTooManyRequests:
		return true
	case http.StatusNotImplemented, http.StatusInsufficientStorage:
		return false
	}
	return a.status >= http.StatusInternalServerError || slices.Contains(transientCodes, minio.ToErrorResponse(err).Code)
}

// explain converts the error of a failed attempt to one with a code and a remedy.
func (a *attempt) explain(err error) error {
	host := a.bucket.address.Host
	if _, notTLS := errors.AsType[tls.RecordHeaderError](a.networkErr); notTLS {
		return cluster.Errorf(cluster.CodeUnavailable, "%s does not use TLS: if that is intended, start AWS_ENDPOINT_URL with http://", host)
	}
	if a.networkErr != nil { // not wrapped: readers take io.ErrUnexpectedEOF for a truncated file
		return cluster.Errorf(cluster.CodeUnavailable, "request to %s: %v", host, a.networkErr)
	}
	if a.status == 0 {
		return cluster.Errorf(cluster.CodeInvalid, "%w", err)
	}
	response, isResponse := errors.AsType[minio.ErrorResponse](err)
	if !isResponse {
		return cluster.Errorf(cluster.CodeUnavailable, "%s returned an invalid S3 response: %v: check AWS_ENDPOINT_URL", host, err)
	}
	text := strings.TrimSuffix(strings.Join(strings.Fields(response.Error()), " "), ".")
	message := fmt.Sprintf("%.200s (%d %s)", text, a.status, http.StatusText(a.status))
	if region := cmp.Or(a.header.Get("X-Amz-Bucket-Region"), response.Region); region != "" && region != a.bucket.region {
		return cluster.Errorf(cluster.CodeRejected, "bucket %s is in region %s: set AWS_REGION=%[2]s (%s)", a.bucket.name, region, message)
	}
	switch a.status {
	case http.StatusNotFound:
		return cluster.Errorf(cluster.CodeNotFound, "object or bucket not found on %s: %s", host, message)
	case http.StatusUnauthorized, http.StatusForbidden:
		if a.accessKey == "" {
			return cluster.Errorf(cluster.CodeForbidden, "%s requires credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY (%s)", host, message)
		}
		return cluster.Errorf(cluster.CodeForbidden, "%s denied access to key %s: %s", host, a.accessKey, message)
	}
	return cluster.Errorf(cluster.CodeUnavailable, "%s returned: %s", host, message)
}
