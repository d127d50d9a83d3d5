// Package bucket is a minimal client for Amazon S3 and S3-compatible object stores.
package bucket

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
)

const (
	// partSize is the initial part size of a multipart upload. An upload has at most maxParts
	// parts, so later parts are larger.
	partSize, maxParts = 16 << 20, 10_000
	// partsPerDoubling is the number of parts after which the part size doubles.
	partsPerDoubling = 1000
	// maxAttempts limits the attempts of a request that fails temporarily.
	maxAttempts = 4
	// stallTimeout is how long a transfer may make no progress.
	stallTimeout = time.Minute
	// maxResponseBytes limits how much of a status or error response is read.
	maxResponseBytes = 64 << 10
)

// Config holds the location and credentials of a bucket.
type Config struct {
	Name     string
	Endpoint string // https://host or http://host:port; "" selects Amazon S3
	Region   string // "" derives the region from the endpoint
	ID       string // the access key ID; "" sends anonymous requests
	Secret   string
	Token    string
}

// Bucket is a client for one bucket. It is safe for concurrent use.
type Bucket struct {
	name       string
	address    url.URL
	keys       *Keys
	client     *http.Client
	retryDelay time.Duration // before the first retry; doubles after that
}

// Open checks the configuration; it does not connect.
func Open(c Config) (*Bucket, error) {
	if strings.Trim(c.Name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_") != "" || c.Name == "" {
		return nil, cluster.Errorf(cluster.CodeInvalid, "open bucket %.100q: expected s3://BUCKET/PREFIX", c.Name)
	}
	b := &Bucket{name: c.Name, retryDelay: 500 * time.Millisecond, client: &http.Client{
		Transport:     &http.Transport{Proxy: http.ProxyFromEnvironment, DisableCompression: true, IdleConnTimeout: stallTimeout, MaxIdleConnsPerHost: 2},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }, // a signature is valid for one host only
	}}
	if c.Endpoint == "" {
		region := cmp.Or(c.Region, "us-east-1")
		b.address = url.URL{Scheme: "https", Host: "s3." + region + ".amazonaws.com"}
		if !strings.Contains(c.Name, ".") { // a name with dots would not match the TLS certificate
			b.address.Host = c.Name + "." + b.address.Host
		} else {
			b.address.Path = "/" + c.Name
		}
	} else {
		endpoint, err := url.Parse(c.Endpoint)
		if err != nil || endpoint.Scheme != "https" && endpoint.Scheme != "http" || endpoint.Host == "" || endpoint.RawQuery != "" || endpoint.User != nil {
			return nil, cluster.Errorf(cluster.CodeInvalid, "open bucket %s: invalid endpoint %.100q: expected https://HOST or https://HOST:PORT", c.Name, c.Endpoint)
		}
		b.address = url.URL{Scheme: endpoint.Scheme, Host: endpoint.Host, Path: strings.TrimSuffix(endpoint.Path, "/") + "/" + c.Name}
	}
	if c.ID != "" {
		b.keys = &Keys{Host: b.address.Host, Region: c.Region, ID: c.ID, Secret: c.Secret, Token: c.Token}
	}
	return b, nil
}

// Close closes idle connections.
func (b *Bucket) Close() { b.client.CloseIdleConnections() }

// Get opens an object for streaming. The error has CodeNotFound if it does not exist. The caller
// must close the result.
func (b *Bucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	resp, err := b.doWithRetry(ctx, http.MethodGet, name, "", nil)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return resp.Body, nil
}

// Names returns the names of the objects that start with prefix, in order.
func (b *Bucket) Names(ctx context.Context, prefix string) (all []string, err error) {
	for next := ""; ; {
		resp, err := b.doWithRetry(ctx, http.MethodGet, "", ListQuery(prefix, next), nil)
		if err != nil {
			return nil, fmt.Errorf("list: %w", err)
		}
		text, err := io.ReadAll(io.LimitReader(resp.Body, MaxList))
		resp.Body.Close()
		if err != nil {
			return nil, fmt.Errorf("list: %w", err)
		}
		var names []string
		names, next = ReadList(string(text))
		if all = append(all, names...); next == "" {
			return all, nil
		}
	}
}

// Remove deletes an object. A missing object is not an error.
func (b *Bucket) Remove(ctx context.Context, name string) error {
	if err := b.do(ctx, http.MethodDelete, name, "", nil); err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
		return fmt.Errorf("remove %s: %w", name, err)
	}
	return nil
}

// Upload is an object being written. The object appears atomically on Close, and never after Abort.
type Upload struct {
	ctx    context.Context
	bucket *Bucket
	name   string
	id     string // the multipart upload ID; "" while the data fits into one request
	etags  []string
	part   []byte
}

// Create starts an upload. Parts are sent synchronously by Write.
func (b *Bucket) Create(ctx context.Context, name string) *Upload {
	return &Upload{ctx: ctx, bucket: b, name: name, part: make([]byte, 0, partSize)}
}

// Write buffers p, and uploads each part that becomes full.
func (u *Upload) Write(p []byte) (n int, err error) {
	for len(p) > 0 {
		some := min(len(p), cap(u.part)-len(u.part))
		u.part, p, n = append(u.part, p[:some]...), p[some:], n+some
		if len(u.part) == cap(u.part) {
			if err := u.sendPart(); err != nil {
				return n, fmt.Errorf("write %s: %w", u.name, err)
			}
		}
	}
	return n, nil
}

var (
	uploadIDPattern     = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`<UploadId>([^<]+)</UploadId>`) })
	errorMessagePattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`<Error>(?s:.*)<Message>([^<]*)</Message>`) })
)

// sendPart uploads the buffered part, and starts the multipart upload if necessary.
func (u *Upload) sendPart() error {
	if u.id == "" {
		text, err := u.bucket.doText(u.ctx, http.MethodPost, u.name, "uploads=", nil)
		if err != nil {
			return err
		}
		found := uploadIDPattern().FindStringSubmatch(text)
		if found == nil {
			return errors.New("the object store does not support multipart uploads")
		}
		u.id = found[1]
	}
	query := fmt.Sprintf("partNumber=%d&uploadId=%s", len(u.etags)+1, Escape(u.id, false))
	resp, err := u.bucket.doWithRetry(u.ctx, http.MethodPut, u.name, query, u.part)
	if err != nil {
		return err
	}
	resp.Body.Close()
	u.etags = append(u.etags, resp.Header.Get("ETag"))
	if u.part = u.part[:0]; len(u.etags)%partsPerDoubling == 0 {
		u.part = make([]byte, 0, 2*cap(u.part))
	}
	return nil
}

// Close completes the upload.
func (u *Upload) Close() error {
	if u.id == "" {
		if err := u.bucket.do(u.ctx, http.MethodPut, u.name, "", u.part); err != nil {
			return fmt.Errorf("write %s: %w", u.name, err)
		}
		return nil
	}
	if len(u.part) > 0 {
		if err := u.sendPart(); err != nil {
			return fmt.Errorf("write %s: %w", u.name, err)
		}
	}
	var list strings.Builder
	list.WriteString("<CompleteMultipartUpload>")
	for i, tag := range u.etags {
		fmt.Fprintf(&list, "<Part><PartNumber>%d</PartNumber><ETag>%s</ETag></Part>", i+1, strings.ReplaceAll(tag, `"`, "&quot;"))
	}
	list.WriteString("</CompleteMultipartUpload>")
	text, err := u.bucket.doText(u.ctx, http.MethodPost, u.name, "uploadId="+Escape(u.id, false), []byte(list.String()))
	if found := errorMessagePattern().FindStringSubmatch(text); err == nil && found != nil { // S3 can report an error with status 200
		err = fmt.Errorf("the object store returned: %.200s", found[1])
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", u.name, err)
	}
	return nil
}

// Abort discards the uploaded parts. It is harmless after Close.
func (u *Upload) Abort() {
	if u.id != "" {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(u.ctx), stallTimeout)
		defer cancel()
		_ = u.bucket.do(ctx, http.MethodDelete, u.name, "uploadId="+Escape(u.id, false), nil) // the store eventually expires the parts itself
	}
}

// do is doWithRetry for requests whose response body is not needed.
func (b *Bucket) do(ctx context.Context, method, name, query string, body []byte) error {
	_, err := b.doText(ctx, method, name, query, body)
	return err
}

// doText is doWithRetry for requests whose response is a short text.
func (b *Bucket) doText(ctx context.Context, method, name, query string, body []byte) (string, error) {
	resp, err := b.doWithRetry(ctx, method, name, query, body)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	return string(text), err
}

// doWithRetry sends a request, and retries temporary failures with backoff. It returns only
// successful responses. The caller must close the body.
func (b *Bucket) doWithRetry(ctx context.Context, method, name, query string, body []byte) (*http.Response, error) {
	for attempt, delay := 1, b.retryDelay; ; attempt, delay = attempt+1, 2*delay {
		resp, retryable, err := b.doOnce(ctx, method, name, query, body)
		if err == nil || !retryable || attempt == maxAttempts || ctx.Err() != nil {
			return resp, err
		}
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// doOnce sends a request once, and reports whether a failure is retryable.
func (b *Bucket) doOnce(ctx context.Context, method, name, query string, body []byte) (resp *http.Response, retryable bool, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	guard := &stallReader{timer: time.AfterFunc(stallTimeout, func() { cancel(errStalled) }), cancel: cancel}
	address := b.address
	if name != "" {
		address.Path = strings.TrimSuffix(address.Path, "/") + "/" + name
	}
	if address.Path == "" {
		address.Path = "/"
	}
	address.RawQuery = query
	guard.ReadCloser = io.NopCloser(bytes.NewReader(body))
	request, err := http.NewRequestWithContext(ctx, method, address.String(), http.NoBody)
	if err != nil {
		guard.Close()
		return nil, false, err
	}
	if len(body) > 0 {
		sum := sha256.Sum256(body)
		request.Body, request.ContentLength = requestBody{guard}, int64(len(body))
		request.Header.Set(contentHashHeader, hex.EncodeToString(sum[:]))
	}
	request.Header.Set("User-Agent", "cluster")
	b.keys.Sign(request, time.Now())
	resp, err = b.client.Do(request)
	if err != nil {
		if cause := context.Cause(ctx); cause != nil {
			err = cause
		}
		guard.Close()
		if e, ok := errors.AsType[*url.Error](err); ok {
			err = e.Err // omit the URL, which includes the query
		}
		return nil, true, cluster.Errorf(cluster.CodeUnavailable, "request to %s: %w", b.address.Host, err)
	}
	if resp.StatusCode >= http.StatusOK && resp.StatusCode < http.StatusMultipleChoices {
		resp.Body = &stallReader{ReadCloser: resp.Body, timer: guard.timer, cancel: cancel}
		return resp, false, nil
	}
	defer guard.Close()
	defer resp.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	return nil, resp.StatusCode >= http.StatusInternalServerError || resp.StatusCode == http.StatusTooManyRequests, b.responseError(resp, string(text))
}

// responseError converts an error response to an error with a remedy.
func (b *Bucket) responseError(resp *http.Response, text string) error {
	message := resp.Status
	if found := errorMessagePattern().FindStringSubmatch(text); found != nil {
		message = fmt.Sprintf("%.200s (%s)", strings.TrimSuffix(found[1], "."), message)
	}
	if region := resp.Header.Get("X-Amz-Bucket-Region"); region != "" && (b.keys == nil || region != cmp.Or(b.keys.Region, Region(b.address.Hostname()))) {
		return cluster.Errorf(cluster.CodeRejected, "bucket %s is in region %s: set AWS_REGION=%[2]s (%s)", b.name, region, message)
	}
	switch resp.StatusCode {
	case http.StatusNotFound:
		return cluster.Errorf(cluster.CodeNotFound, "object or bucket not found on %s: %s", b.address.Host, message)
	case http.StatusUnauthorized, http.StatusForbidden:
		if b.keys == nil {
			return cluster.Errorf(cluster.CodeForbidden, "%s requires credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY (%s)", b.address.Host, message)
		}
		return cluster.Errorf(cluster.CodeForbidden, "%s denied access to key %s: %s", b.address.Host, b.keys.ID, message)
	}
	return cluster.Errorf(cluster.CodeUnavailable, "%s returned: %s", b.address.Host, message)
}

var errStalled = fmt.Errorf("no response for %s", stallTimeout)

// stallReader is a body that cancels its request if no data moves for stallTimeout.
type stallReader struct {
	io.ReadCloser
	timer  *time.Timer
	cancel context.CancelCauseFunc
}

func (r *stallReader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	if n > 0 {
		r.timer.Reset(stallTimeout)
	}
	return n, err
}

// Close closes the body and cancels the request.
func (r *stallReader) Close() error {
	r.timer.Stop()
	err := r.ReadCloser.Close()
	r.cancel(nil)
	return err
}

// requestBody is a stallReader for a request body. Closing it does not cancel the request.
type requestBody struct{ *stallReader }

func (b requestBody) Close() error { return nil }
