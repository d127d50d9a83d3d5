// This file sends one attempt of an S3 request: it addresses and signs it, and detects stalls.

package bucket

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

const (
	// stallTimeout is how long a transfer may make no progress.
	stallTimeout = time.Minute
	// placeholder is the endpoint and the bucket name that minio-go is given. It accepts no endpoint
	// with a path, and sends requests for an Amazon region that it does not know to us-east-1, so
	// attempt.RoundTrip fills in the real address.
	placeholder = "bucket"
)

var errStalled = fmt.Errorf("no response for %s", stallTimeout)

// attempt is one HTTP exchange. It is the transport of a minio-go client of its own, and records
// what that client's errors omit.
type attempt struct {
	bucket      *Bucket
	ctx         context.Context
	cancel      context.CancelCauseFunc
	stallTimer  *time.Timer
	payloadHash string // the hex SHA-256 of the request body; "" if RoundTrip must compute it
	streaming   bool   // the caller keeps reading the response, and calls close

	accessKey  string // "" for an anonymous request
	status     int    // 0 if there is no response
	header     http.Header
	networkErr error // from sending the request or reading the response
}

// newAttempt returns an attempt and the client that sends through it. The client is not a field:
// the linker keeps every method of the types that an interface value contains, here 1.5 MB.
func (b *Bucket) newAttempt(ctx context.Context) (*attempt, *minio.Core, error) {
	a := &attempt{bucket: b}
	anonymous := credentials.NewStaticV4("", "", "") // RoundTrip signs
	client, err := minio.NewCore(placeholder, &minio.Options{Creds: anonymous, Transport: a, Region: b.region, BucketLookup: minio.BucketLookupPath, MaxRetries: 1})
	if err != nil {
		return nil, nil, err
	}
	a.ctx, a.cancel = context.WithCancelCause(ctx)
	a.stallTimer = time.AfterFunc(stallTimeout, func() { a.cancel(errStalled) })
	return a, client, nil
}

// close cancels the request.
func (a *attempt) close() {
	a.stallTimer.Stop()
	a.cancel(nil)
}

// RoundTrip implements http.RoundTripper.
func (a *attempt) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(a.ctx)
	if err := a.prepare(r); err != nil {
		return nil, a.recordError(err)
	}
	resp, err := a.bucket.transport.RoundTrip(r)
	if err != nil {
		return nil, a.recordError(err)
	}
	a.bucket.responded.Store(true)
	a.status, a.header = resp.StatusCode, resp.Header
	// minio-go rejects an object whose dates are missing or invalid. Nothing here needs them.
	resp.Header.Set("Last-Modified", time.Unix(0, 0).UTC().Format(http.TimeFormat))
	resp.Header.Del("Expires")
	resp.Body = responseBody{watchedBody{resp.Body, a.stallTimer}, a}
	return resp, nil
}

// prepare gives a request the bucket's address, and signs it.
func (a *attempt) prepare(r *http.Request) error {
	address := a.bucket.address
	if name := strings.TrimPrefix(r.URL.Path, "/"+placeholder+"/"); name != "" || address.Path == "" {
		address.Path += "/" + name
	}
	address.RawPath, address.RawQuery = Escape(address.Path, true), r.URL.RawQuery
	r.URL, r.Host = &address, address.Host
	if r.Body != nil {
		if a.payloadHash == "" {
			body, err := io.ReadAll(r.Body)
			if err != nil {
				return err
			}
			r.Body, a.payloadHash = io.NopCloser(bytes.NewReader(body)), sha256Hex(body)
		}
		r.Body = watchedBody{r.Body, a.stallTimer}
		r.Header.Set(contentHashHeader, a.payloadHash)
	}
	if a.bucket.credentials == nil {
		return nil
	}
	current, err := a.bucket.credentials.GetWithContext(nil)
	if err != nil {
		return fmt.Errorf("get the credentials of the instance role: %w: attach an IAM role to this host, or use an access key", err)
	}
	a.accessKey = current.AccessKeyID
	keys := Keys{Host: address.Host, Region: a.bucket.region, ID: current.AccessKeyID, Secret: current.SecretAccessKey, Token: current.SessionToken}
	keys.SignNow(r)
	return nil
}

// recordError records a network error, or the reason why the request was canceled, and returns it.
func (a *attempt) recordError(err error) error {
	if cause := context.Cause(a.ctx); cause != nil {
		err = cause
	}
	a.networkErr = err
	return err
}

func sha256Hex(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// watchedBody is a body that resets the stall timer whenever data moves.
type watchedBody struct {
	io.ReadCloser
	stallTimer *time.Timer
}

func (b watchedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if n > 0 {
		b.stallTimer.Reset(stallTimeout)
	}
	return n, err
}

// responseBody records read errors in its attempt.
type responseBody struct {
	watchedBody
	attempt *attempt
}

func (b responseBody) Read(p []byte) (int, error) {
	n, err := b.watchedBody.Read(p)
	if err != nil && err != io.EOF {
		err = b.attempt.recordError(err)
	}
	return n, err
}
