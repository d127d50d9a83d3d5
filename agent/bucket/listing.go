// This file pages through the objects of a bucket with ListObjectsV2.

package bucket

import (
	"encoding/xml"
	"errors"
	"fmt"
	"net/url"

	"github.com/minio/minio-go/v7"
)

// MaxList limits the size in bytes of one page of a listing, which has at most 1000 names.
const MaxList = 4 << 20

// Listing tracks the pages of a listing, for callers that send the requests themselves: until Done,
// request the bucket's URL with Query, and pass the response to ParsePage.
type Listing struct {
	Prefix string

	token string          // continues the listing; "" for the first page
	seen  map[string]bool // earlier tokens
	done  bool
}

// Done reports whether the last page was parsed.
func (l *Listing) Done() bool { return l.done }

// Query returns the query that requests the next page.
func (l *Listing) Query() string { return ListQuery(l.Prefix, l.token) }

// ParsePage returns the object names in a response, and advances to the next page.
func (l *Listing) ParsePage(body []byte) (names []string, err error) {
	var page struct {
		XMLName xml.Name `xml:"ListBucketResult"`
		minio.ListBucketV2Result
	}
	if err := xml.Unmarshal(body, &page); err != nil {
		return nil, fmt.Errorf("the response is not an S3 listing: %w", err)
	}
	for _, object := range page.Contents {
		name := object.Key
		if page.EncodingType == "url" { // some stores ignore the request for it
			if name, err = url.QueryUnescape(name); err != nil {
				return nil, fmt.Errorf("the listing has the invalid name %.100q", object.Key)
			}
		}
		names = append(names, name)
	}
	return names, l.advance(page.ListBucketV2Result)
}

// advance moves past a page. It fails if the listing would never end.
func (l *Listing) advance(page minio.ListBucketV2Result) error {
	switch next := page.NextContinuationToken; {
	case !page.IsTruncated:
		l.done = true
	case next == "" || l.seen[next]:
		return errors.New("the object store does not continue a listing of several pages: it must support ListObjectsV2")
	default:
		if l.seen == nil {
			l.seen = map[string]bool{}
		}
		l.token, l.seen[next] = next, true
	}
	return nil
}

// ListQuery returns the query that lists one page of the objects with the prefix. next is the
// continuation token of the previous page, or "" for the first page.
func ListQuery(prefix, next string) string {
	query := "encoding-type=url&list-type=2&prefix=" + Escape(prefix, false)
	if next != "" {
		query = "continuation-token=" + Escape(next, false) + "&" + query
	}
	return query
}
