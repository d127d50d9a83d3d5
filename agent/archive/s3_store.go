// This file stores backups in an S3 bucket.

package archive

import (
	"cmp"
	"context"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/bucket"
	"github.com/cluster/cluster/cluster"
)

// openBucket opens a bucket with the settings that Open describes.
func openBucket(name string, setting func(string) string) (*bucket.Bucket, error) {
	useRole := cmp.Or(setting("AWS_USE_INSTANCE_ROLE"), "false")
	instanceRole, err := strconv.ParseBool(useRole)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "open bucket %.100s: AWS_USE_INSTANCE_ROLE is %.40q: expected true or false", name, useRole)
	}
	return bucket.Open(bucket.Config{
		Name:             name,
		Endpoint:         cmp.Or(setting("AWS_ENDPOINT_URL_S3"), setting("AWS_ENDPOINT_URL")),
		Region:           cmp.Or(setting("AWS_REGION"), setting("AWS_DEFAULT_REGION")),
		ID:               setting("AWS_ACCESS_KEY_ID"),
		Secret:           setting("AWS_SECRET_ACCESS_KEY"),
		Token:            setting("AWS_SESSION_TOKEN"),
		AddressingStyle:  setting("AWS_S3_ADDRESSING_STYLE"),
		InstanceRole:     instanceRole,
		MetadataEndpoint: strings.TrimSuffix(setting("AWS_EC2_METADATA_SERVICE_ENDPOINT"), "/"),
	})
}

// s3Store stores backups under a prefix in a bucket.
type s3Store struct {
	bucket *bucket.Bucket
	prefix string
}

type s3File struct {
	*bucket.Upload
	store   *s3Store
	ctx     context.Context
	name    string
	done    bool
	visible bool
}

func (s *s3Store) create(ctx context.Context, name string) (pendingFile, error) {
	return &s3File{Upload: s.bucket.Create(ctx, s.prefix+name), store: s, ctx: ctx, name: name}, nil
}

func (f *s3File) expect(size int64) { f.Expect(size) }

func (f *s3File) flush() error {
	err := f.Upload.Close()
	f.visible = err == nil
	return err
}

func (f *s3File) readBack() (io.ReadCloser, error) { return f.store.open(f.ctx, f.name) }

func (f *s3File) commit() error {
	f.done = true
	return nil
}

func (f *s3File) discard(damaged bool) (left bool) {
	switch {
	case f.done:
	case f.visible && !damaged:
		return true
	case f.visible:
		ctx, cancel := context.WithTimeout(context.WithoutCancel(f.ctx), time.Minute)
		defer cancel()
		_ = f.store.remove(ctx, f.name) // the caller reports the original error
	default:
		f.Abort()
	}
	return false
}

func (s *s3Store) open(ctx context.Context, name string) (io.ReadCloser, error) {
	return s.bucket.Get(ctx, s.prefix+name)
}

func (s *s3Store) list(ctx context.Context) (files []listedFile, err error) {
	all, err := s.bucket.Objects(ctx, s.prefix)
	for _, object := range all {
		if name := strings.TrimPrefix(object.Name, s.prefix); name != "" && !strings.Contains(name, "/") {
			files = append(files, listedFile{name, func() (int64, error) { return object.Size, nil }})
		}
	}
	return files, err
}

func (s *s3Store) remove(ctx context.Context, name string) error {
	return s.bucket.Remove(ctx, s.prefix+name)
}

func (s *s3Store) close() { s.bucket.Close() }
