// This file implements S3 sources: request signing and the download of all objects under a prefix.

package artifact

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/bucket"
)

// s3Keys returns the credentials that sign the source's requests, or nil if there are none.
func s3Keys(s source) *bucket.Keys {
	id := s.options["aws_access_key_id"]
	if s.getter != getterS3 || id == "" {
		return nil
	}
	return &bucket.Keys{Host: s.url.Host, Region: s.options["region"], ID: id, Secret: s.options["aws_access_key_secret"], Token: s.options["aws_access_token"]}
}

// errNoObjects means that no object has the prefix.
var errNoObjects = errors.New("no object with that name or prefix: check the URL")

// splitBucketURL splits a directory URL into the bucket's URL and the key prefix, which is "" for
// the whole bucket.
func splitBucketURL(dir url.URL) (bucket url.URL, prefix string, err error) {
	bucket = dir
	if prefix = strings.Trim(dir.Path, "/"); prefix != "" {
		prefix += "/"
	}
	if host := dir.Hostname(); s3Host().MatchString(host+"/") && !strings.HasPrefix(host, "s3") { // virtual-hosted style: the host names the bucket
		bucket.Path = "/"
		return bucket, prefix, nil
	}
	name, rest, _ := strings.Cut(prefix, "/")
	if name == "" {
		return bucket, "", errors.New("the URL has no bucket: expected a URL such as https://s3.example.org/bucket/prefix/")
	}
	bucket.Path = "/" + name
	return bucket, rest, nil
}

// downloadPrefix stages all objects whose keys start with the source's prefix.
func (f *Fetcher) downloadPrefix(ctx context.Context, w *httpGetter, s source, staging *os.Root, progress *progressReporter) error {
	bucketURL, prefix, err := splitBucketURL(*s.url)
	if err != nil {
		return err
	}
	into, err := staging.OpenRoot(contentDir)
	if err != nil {
		return err
	}
	defer into.Close()
	u := f.newUnpacker(ctx, f.config.MaxBytes, into)
	left := f.config.MaxBytes
	for listing := (bucket.Listing{Prefix: prefix}); !listing.Done(); {
		bucketURL.RawQuery = listing.Query()
		var list bytes.Buffer
		if err := w.get(ctx, &bucketURL, s.headers, &list, bucket.MaxList, func(int64, int64) {}); err != nil {
			return fmt.Errorf("list objects: %w", err)
		}
		names, err := listing.ParsePage(list.Bytes())
		if err != nil {
			return fmt.Errorf("list objects: %w", err)
		}
		for _, key := range names {
			if !strings.HasPrefix(key, prefix) || strings.HasSuffix(key, "/") {
				continue // a directory marker, which some tools create
			}
			object := bucketURL
			object.Path, object.RawQuery = strings.TrimSuffix(bucketURL.Path, "/")+"/"+key, ""
			name, err := u.cleanName(strings.TrimPrefix(key, prefix))
			if err != nil {
				return err
			}
			report, size := progress.downloadProgress(name), int64(0)
			count := func(received, all int64) {
				size = received
				report(received, all)
			}
			if err := w.stream(ctx, &object, s.headers, left, count, func(body io.Reader) error { return u.writeFile(name, body, modeUnspecified, time.Time{}) }); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			left -= size
		}
	}
	if u.filesLeft == u.maxFiles {
		return errNoObjects
	}
	return nil
}
