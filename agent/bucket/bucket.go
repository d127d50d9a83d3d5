// Package bucket is a client for Amazon S3 and S3-compatible object stores. minio-go implements the
// protocol. This package adds what a long backup needs: retries that outlast an outage, downloads
// that resume, stall detection, and errors with a remedy.
package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/cluster/cluster/cluster"
)

// Config holds the location and credentials of a bucket.
type Config struct {
	Name     string
	Endpoint string // https://host or http://host:port; "" selects Amazon S3
	Region   string // "" derives the region from the endpoint
	ID       string // the access key ID; "" sends anonymous requests
	Secret   string
	Token    string

	// AddressingStyle puts the bucket's name into the host name ("virtual") or the path ("path").
	// "" and "auto" use the host name for Amazon S3, and the path if Endpoint is set.
	AddressingStyle string
	// InstanceRole gets temporary credentials from the host's IAM role instead of ID and Secret.
	// Only the host's operator may set it, never a job.
	InstanceRole bool
	// MetadataEndpoint is the URL of the service that InstanceRole queries; "" selects Amazon's.
	MetadataEndpoint string
}

// Bucket is a client for one bucket. It is safe for concurrent use.
type Bucket struct {
	name        string
	address     url.URL
	region      string
	credentials *credentials.Credentials // nil for anonymous requests
	transport   *http.Transport
	responded   atomic.Bool // the store has responded to a request, so its address is right
}

// Open checks the configuration; it does not connect.
func Open(c Config) (*Bucket, error) {
	if strings.Trim(c.Name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_") != "" || c.Name == "" {
		return nil, cluster.Errorf(cluster.CodeInvalid, "open bucket %.100q: expected s3://BUCKET/PREFIX", c.Name)
	}
	address, err := bucketAddress(c)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "open bucket %s: %w", c.Name, err)
	}
	b := &Bucket{name: c.Name, address: address, region: cmp.Or(c.Region, Region(address.Hostname())),
		transport: &http.Transport{Proxy: http.ProxyFromEnvironment, DisableCompression: true, IdleConnTimeout: stallTimeout, MaxIdleConnsPerHost: 2}}
	switch {
	case c.InstanceRole && c.ID != "":
		return nil, cluster.Errorf(cluster.CodeInvalid, "open bucket %s: both an access key and the instance role are configured: remove one", c.Name)
	case c.InstanceRole:
		direct := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 10 * time.Second} // a proxy has another role
		b.credentials = credentials.New(&credentials.IAM{Client: direct, Endpoint: c.MetadataEndpoint, Region: b.region})
	case c.ID != "" && c.Secret == "":
		return nil, cluster.Errorf(cluster.CodeInvalid, "open bucket %s: the access key has no secret: set AWS_SECRET_ACCESS_KEY", c.Name)
	case c.ID != "":
		b.credentials = credentials.NewStaticV4(c.ID, c.Secret, c.Token)
	}
	return b, nil
}

// bucketAddress returns the URL below which the bucket's objects are, without a trailing slash.
func bucketAddress(c Config) (url.URL, error) {
	address := url.URL{Scheme: "https", Host: "s3." + cmp.Or(c.Region, "us-east-1") + ".amazonaws.com"}
	if c.Endpoint != "" {
		if strings.Contains(c.Endpoint, "@") { // the endpoint must not appear in the error
			return address, errors.New("the endpoint contains credentials: put them into AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY instead")
		}
		endpoint, err := url.Parse(c.Endpoint)
		if err != nil || endpoint.Scheme != "https" && endpoint.Scheme != "http" || endpoint.Host == "" || endpoint.RawQuery != "" {
			return address, fmt.Errorf("invalid endpoint %.100q: expected https://HOST or https://HOST:PORT", c.Endpoint)
		}
		address = url.URL{Scheme: endpoint.Scheme, Host: endpoint.Host, Path: strings.TrimSuffix(endpoint.Path, "/")}
	}
	virtual := c.AddressingStyle == "virtual"
	switch c.AddressingStyle {
	case "", "auto":
		virtual = c.Endpoint == "" && !strings.Contains(c.Name, ".") // a name with dots would not match the TLS certificate
	case "virtual", "path":
	default:
		return address, fmt.Errorf("invalid addressing style %.40q: expected auto, path or virtual", c.AddressingStyle)
	}
	if virtual {
		address.Host = c.Name + "." + address.Host
	} else {
		address.Path += "/" + c.Name
	}
	return address, nil
}

// Close closes idle connections.
func (b *Bucket) Close() { b.transport.CloseIdleConnections() }

// Names returns the names of the objects that start with prefix, in order.
func (b *Bucket) Names(ctx context.Context, prefix string) (all []string, err error) {
	objects, err := b.list(ctx, prefix, "")
	for _, object := range objects {
		all = append(all, object.Name)
	}
	return all, err
}

// Object is an entry of a listing.
type Object struct {
	Name string
	Size int64 // bytes
}

// Objects is like Names, and also returns the sizes. The store leaves out the names with a slash after the
// prefix, such as the many files of restic repositories.
func (b *Bucket) Objects(ctx context.Context, prefix string) ([]Object, error) {
	return b.list(ctx, prefix, "/")
}

func (b *Bucket) list(ctx context.Context, prefix, delimiter string) (all []Object, err error) {
	for listing := (Listing{Prefix: prefix}); !listing.Done(); {
		var page minio.ListBucketV2Result
		err := b.call(ctx, func(_ *attempt, client *minio.Core) (err error) {
			page, err = client.ListObjectsV2(placeholder, prefix, "", listing.token, delimiter, 0)
			return err
		})
		if err == nil {
			err = listing.advance(page)
		}
		if err != nil {
			return nil, fmt.Errorf("list: %w", err)
		}
		for _, object := range page.Contents {
			all = append(all, Object{object.Key, object.Size})
		}
	}
	return all, nil
}

// Remove deletes an object. A missing object is not an error.
func (b *Bucket) Remove(ctx context.Context, name string) error {
	err := b.call(ctx, func(a *attempt, client *minio.Core) error {
		err := client.RemoveObject(a.ctx, placeholder, name, minio.RemoveObjectOptions{})
		if a.status == http.StatusOK || a.status == http.StatusAccepted { // minio-go accepts only 204
			return nil
		}
		return err
	})
	if err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
		return fmt.Errorf("remove %s: %w", name, err)
	}
	return nil
}
