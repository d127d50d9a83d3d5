// Package bucket keeps files in a bucket of S3, or of a store that speaks like it.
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
	// partSize is how large the parts are in which a large file is sent. There may be maxParts, so later ones are larger.
	partSize, maxParts = 16 << 20, 10_000
	// partsPerDoubling is after how many parts they become twice as large.
	partsPerDoubling = 1000
	// maxAttempts is how often a request is sent that a store could not answer.
	maxAttempts = 4
	// stallTimeout is how long a store may say nothing.
	stallTimeout = time.Minute
	// maxResponseBytes is how much is read of what a store says about a request.
	maxResponseBytes = 64 << 10
)

// Config says where a bucket is, and who asks.
type Config struct {
	Name     string
	Endpoint string // https://host or http://host:port; "" is Amazon's
	Region   string // "" is what the endpoint says
	ID       string // of the key; "" asks as nobody
	Secret   string
	Token    string
}

// Bucket is a bucket. It may be used concurrently.
type Bucket struct {
	name       string
	address    url.URL
	keys       *Keys
	client     *http.Client
	retryDelay time.Duration // before a request is sent again, the first time
}

// Open checks the configuration; it does not connect.
func Open(c Config) (*Bucket, error) {
	if strings.Trim(c.Name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_") != "" || c.Name == "" {
		return nil, cluster.Errorf(cluster.CodeInvalid, "open bucket %.100q: expected s3://BUCKET/PREFIX", c.Name)
	}
	b := &Bucket{name: c.Name, retryDelay: 500 * time.Millisecond, client: &http.Client{
		Transport:     &http.Transport{Proxy: http.ProxyFromEnvironment, DisableCompression: true, IdleConnTimeout: stallTimeout, MaxIdleConnsPerHost: 2},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }, // a signature is for one host
	}}
	if c.Endpoint == "" {
		region := cmp.Or(c.Region, "us-east-1")
		b.address = url.URL{Scheme: "https", Host: "s3." + region + ".amazonaws.com"}
		if !strings.Contains(c.Name, ".") { // else its certificate would not fit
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

// Close ends connections that nobody uses.
func (b *Bucket) Close() { b.client.CloseIdleConnections() }

// Get reads a file as it comes; CodeNotFound if there is none. The caller closes it.
func (b *Bucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	resp, err := b.doWithRetry(ctx, http.MethodGet, name, "", nil)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return resp.Body, nil
}

// Names are those that begin with prefix, in order.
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

// Remove removes a file. One that is not there is no error.
func (b *Bucket) Remove(ctx context.Context, name string) error {
	if err := b.do(ctx, http.MethodDelete, name, "", nil); err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
		return fmt.Errorf("remove %s: %w", name, err)
	}
	return nil
}

// Upload is a file on its way into a bucket: it is there whole after Close, and not at all after Abort.
type Upload struct {
	ctx    context.Context
	bucket *Bucket
	name   string
	id     string // "" as long as one request may do for all
	etags  []string
	part   []byte
}

// Create begins a file. It is sent while it is written, by whoever writes it.
func (b *Bucket) Create(ctx context.Context, name string) *Upload {
	return &Upload{ctx: ctx, bucket: b, name: name, part: make([]byte, 0, partSize)}
}

// Write takes a piece of the file.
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

// sendPart sends the part that is full.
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

// Close makes the file be there.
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
	if found := errorMessagePattern().FindStringSubmatch(text); err == nil && found != nil { // which it may say after it began to answer
		err = fmt.Errorf("the object store returned: %.200s", found[1])
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", u.name, err)
	}
	return nil
}

// Abort forgets what was sent. After Close it does nothing that matters.
func (u *Upload) Abort() {
	if u.id != "" {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(u.ctx), stallTimeout)
		defer cancel()
		_ = u.bucket.do(ctx, http.MethodDelete, u.name, "uploadId="+Escape(u.id, false), nil) // the store forgets it by itself, in time
	}
}

// do is ask for requests whose answer says nothing.
func (b *Bucket) do(ctx context.Context, method, name, query string, body []byte) error {
	_, err := b.doText(ctx, method, name, query, body)
	return err
}

// doText is ask for requests whose answer is a short text.
func (b *Bucket) doText(ctx context.Context, method, name, query string, body []byte) (string, error) {
	resp, err := b.doWithRetry(ctx, method, name, query, body)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	return string(text), err
}

// doWithRetry sends a request, again if the store cannot answer now. The answer is one of success, and the caller closes its body.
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

// doOnce sends a request, and reports whether another attempt may do better.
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
			err = e.Err // without the address, which has the query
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

// responseError says what a person can do about an answer of the store.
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

// stallReader is a body that ends when nothing of it moves for too long.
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

// Close ends the request, too.
func (r *stallReader) Close() error {
	r.timer.Stop()
	err := r.ReadCloser.Close()
	r.cancel(nil)
	return err
}

// requestBody is a watched body that is sent: its end is not that of the request.
type requestBody struct{ *stallReader }

func (b requestBody) Close() error { return nil }
