// This file downloads objects, and resumes interrupted downloads with range requests.

package bucket

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

// Get opens an object for streaming. The error has CodeNotFound if it does not exist. Reading
// resumes after a lost connection, and fails if the object was replaced meanwhile. The caller must
// close the result.
func (b *Bucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	d := &download{ctx: ctx, bucket: b, name: name}
	if err := d.open(); err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return d, nil
}

// download is an object being read.
type download struct {
	ctx    context.Context
	bucket *Bucket
	name   string

	etag     string
	size     int64 // -1 if unknown
	offset   int64 // bytes returned so far
	failures int   // interruptions since the last progress
	err      error // ends the download

	attempt *attempt
	body    io.ReadCloser
}

// open requests the object from offset on.
func (d *download) open() error {
	var info minio.ObjectInfo
	err := d.bucket.call(d.ctx, func(a *attempt, client *minio.Core) error {
		var options minio.GetObjectOptions
		if d.offset > 0 {
			options.Set("Range", fmt.Sprintf("bytes=%d-", d.offset))
		}
		body, about, _, err := client.GetObject(a.ctx, placeholder, d.name, options)
		if err != nil {
			return err
		}
		if a.status != http.StatusPartialContent && (d.offset == 0 || about.ETag == d.etag) { // the store may ignore Range
			if _, err := io.CopyN(io.Discard, body, d.offset); err != nil {
				body.Close()
				return a.recordError(err)
			}
		}
		d.attempt, d.body, info, a.streaming = a, body, about, true
		return nil
	})
	switch {
	case err != nil:
		return err
	case d.offset == 0:
		d.etag, d.size = info.ETag, info.Size
	case info.ETag != d.etag:
		return cluster.Errorf(cluster.CodeConflict, "the object was replaced during the download: try again")
	}
	return nil
}

// Read implements io.Reader.
func (d *download) Read(p []byte) (int, error) {
	for d.err == nil {
		n, err := d.body.Read(p)
		if n > 0 || err == nil { // a body returns its error again
			d.offset, d.failures = d.offset+int64(n), 0
			return n, nil
		}
		if d.offset == d.size || err == io.EOF && d.size < 0 {
			d.err = io.EOF
		} else if err := d.resume(err); err != nil {
			d.err = fmt.Errorf("read %s: %w", d.name, err)
		}
	}
	return 0, d.err
}

// resume replaces a body that failed with cause.
func (d *download) resume(cause error) error {
	d.Close()
	if d.failures++; d.failures == maxAttempts {
		return cluster.Errorf(cluster.CodeUnavailable, "%s interrupted the download %d times after %d bytes: %v", d.bucket.address.Host, d.failures, d.offset, cause)
	}
	if !timeutil.Sleep(d.ctx, retryDelay(d.failures, "", time.Time{})) {
		return context.Cause(d.ctx)
	}
	return d.open()
}

// Close implements io.Closer.
func (d *download) Close() error {
	defer d.attempt.close()
	return d.body.Close()
}
