// This file uploads objects of unknown length, as multipart uploads if they are large.

package bucket

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/cluster/cluster/cluster"
)

const (
	// maxParts is S3's limit for the parts of an upload.
	maxParts = 10_000
	// minPartSize and maxPartSize limit the size of a part, which is held in memory.
	minPartSize, maxPartSize = 16 << 20, 1 << 30
	// uniformParts is the number of parts that have the same size, as Cloudflare R2 requires. An
	// object that needs more was larger than expected. Its part size then doubles every
	// partsPerDoubling parts, so that other stores can still take it.
	uniformParts, partsPerDoubling = 5000, 500
	// abortTimeout limits Abort, for which a user who interrupts a backup waits.
	abortTimeout = 15 * time.Second
)

// partSize returns the size of a part, counted from 0, of an object with the expected size.
func partSize(expected int64, part int) int {
	const mebibyte = 1 << 20
	size := max(minPartSize, (expected/(uniformParts*4/5)/mebibyte+1)*mebibyte) // with room for a quarter more
	size = min(size, maxPartSize)
	if part >= uniformParts {
		size <<= (part-uniformParts)/partsPerDoubling + 1
	}
	return int(min(size, maxPartSize))
}

// Upload is an object being written. The object appears atomically on Close, and never after Abort.
type Upload struct {
	ctx      context.Context
	bucket   *Bucket
	name     string
	expected int64
	written  int64
	id       string // the multipart upload ID; "" while the data fits into one request
	parts    []minio.CompletePart
	buffer   []byte // the next part
}

// Create starts an upload. Parts are sent synchronously by Write.
func (b *Bucket) Create(ctx context.Context, name string) *Upload {
	return &Upload{ctx: ctx, bucket: b, name: name}
}

// Expect announces the approximate size of the object, which determines the part size. Without it,
// objects above 78 GiB have parts of different sizes, which some stores reject. It has no effect
// once a part is sent.
func (u *Upload) Expect(size int64) {
	if len(u.parts) == 0 {
		u.expected = max(u.expected, size)
	}
}

// Write buffers p, and uploads each part that becomes full.
func (u *Upload) Write(p []byte) (n int, err error) {
	for len(p) > 0 {
		size := partSize(u.expected, len(u.parts))
		if cap(u.buffer) < size {
			u.buffer = append(make([]byte, 0, size), u.buffer...)
		}
		some := min(len(p), size-len(u.buffer))
		u.buffer, p, n, u.written = append(u.buffer, p[:some]...), p[some:], n+some, u.written+int64(some)
		if len(u.buffer) == size {
			if err := u.sendPart(); err != nil {
				return n, fmt.Errorf("write %s: %w", u.name, err)
			}
		}
	}
	return n, nil
}

// checksums returns the checksums of the buffer. Buckets with Object Lock require Content-MD5.
func (u *Upload) checksums() (contentMD5, payloadHash string) {
	sum := md5.Sum(u.buffer)
	return base64.StdEncoding.EncodeToString(sum[:]), sha256Hex(u.buffer)
}

// sendPart uploads the buffer as a part, and starts the multipart upload if necessary.
func (u *Upload) sendPart() error {
	if len(u.parts) == maxParts {
		return cluster.Errorf(cluster.CodeRejected, "it exceeds the limit of %d parts after %d GB: write it to a directory instead", maxParts, u.written/1e9)
	}
	if u.id == "" {
		err := u.bucket.call(u.ctx, func(a *attempt, client *minio.Core) (err error) {
			u.id, err = client.NewMultipartUpload(a.ctx, placeholder, u.name, minio.PutObjectOptions{})
			return err
		})
		if err != nil {
			return err
		}
		if u.id == "" {
			return errors.New("the object store does not support multipart uploads")
		}
	}
	contentMD5, payloadHash := u.checksums()
	var part minio.ObjectPart
	err := u.bucket.call(u.ctx, func(a *attempt, client *minio.Core) (err error) {
		a.payloadHash = payloadHash
		part, err = client.PutObjectPart(a.ctx, placeholder, u.name, u.id, len(u.parts)+1,
			bytes.NewReader(u.buffer), int64(len(u.buffer)), minio.PutObjectPartOptions{Md5Base64: contentMD5})
		return err
	})
	if err != nil {
		return err
	}
	u.parts, u.buffer = append(u.parts, minio.CompletePart{PartNumber: part.PartNumber, ETag: part.ETag}), u.buffer[:0]
	return nil
}

// Close completes the upload.
func (u *Upload) Close() error {
	finish := u.complete
	if u.id == "" {
		finish = u.sendWhole
	}
	if err := finish(); err != nil {
		return fmt.Errorf("write %s: %w", u.name, err)
	}
	return nil
}

// sendWhole uploads the buffer as the whole object.
func (u *Upload) sendWhole() error {
	contentMD5, payloadHash := u.checksums()
	return u.bucket.call(u.ctx, func(a *attempt, client *minio.Core) error {
		a.payloadHash = payloadHash
		_, err := client.PutObject(a.ctx, placeholder, u.name, bytes.NewReader(u.buffer), int64(len(u.buffer)), contentMD5, "", minio.PutObjectOptions{})
		return err
	})
}

// complete sends the last part and completes the multipart upload.
func (u *Upload) complete() error {
	if len(u.buffer) > 0 {
		if err := u.sendPart(); err != nil {
			return err
		}
	}
	attempts := 0
	err := u.bucket.call(u.ctx, func(a *attempt, client *minio.Core) error {
		attempts++
		_, err := client.CompleteMultipartUpload(a.ctx, placeholder, u.name, u.id, u.parts, minio.PutObjectOptions{})
		return err
	})
	if attempts > 1 && cluster.CodeOf(err) == cluster.CodeNotFound { // an earlier attempt may have succeeded, and its response was lost
		if d := (&download{ctx: u.ctx, bucket: u.bucket, name: u.name}); d.open() == nil {
			defer d.Close()
			if d.size == u.written {
				return nil
			}
		}
	}
	return err
}

// Abort discards the uploaded parts. It is harmless after Close. If the store cannot be reached,
// the parts stay, and are billed, until a lifecycle rule of the bucket removes them.
func (u *Upload) Abort() {
	if u.id == "" {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(u.ctx), abortTimeout)
	defer cancel()
	_ = u.bucket.call(ctx, func(a *attempt, client *minio.Core) error { // the caller reports why it aborts
		return client.AbortMultipartUpload(a.ctx, placeholder, u.name, u.id)
	})
}
