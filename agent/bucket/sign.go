package bucket

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// Keys sign requests, as version 4 of Amazon's signatures wants it. nil signs nothing: a public bucket needs none.
type Keys struct {
	Host   string // requests to others are not signed
	Region string // "" has Region choose
	ID     string
	Secret string
	Token  string // of keys that are lent for a time
}

// regionPattern is where an address of Amazon's says the region.
var regionPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?:^|\.)s3[.-]([a-z]+-[a-z-]+-\d+)\.amazonaws\.com$`)
})

// Region is the one that a host is in: Amazon's say it, and others go by the first one of all.
func Region(host string) string {
	if found := regionPattern().FindStringSubmatch(host); found != nil {
		return found[1]
	}
	return "us-east-1"
}

const (
	contentHashHeader = "X-Amz-Content-Sha256"
	emptyPayloadHash  = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855" // the sum of no bytes
)

// Sign signs a request with all its headers, if it is for the bucket's host. Of one with a body the header X-Amz-Content-Sha256 has the sum.
func (k *Keys) Sign(r *http.Request, now time.Time) {
	if k == nil || r.URL.Host != k.Host {
		return
	}
	at := now.UTC().Format("20060102T150405Z")
	sum := cmp.Or(r.Header.Get(contentHashHeader), emptyPayloadHash)
	r.Header.Set("X-Amz-Date", at)
	r.Header.Set(contentHashHeader, sum)
	if k.Token != "" {
		r.Header.Set("X-Amz-Security-Token", k.Token)
	}
	r.URL.RawPath = Escape(r.URL.Path, true) // or the address that is sent could be written otherwise than the signed one
	headers := []string{"host:" + cmp.Or(r.Host, r.URL.Host)}
	names := []string{"host"}
	for name, values := range r.Header {
		if name != "User-Agent" {
			headers = append(headers, strings.ToLower(name)+":"+strings.TrimSpace(strings.Join(values, ",")))
			names = append(names, strings.ToLower(name))
		}
	}
	slices.Sort(headers)
	slices.Sort(names)
	signed := strings.Join(names, ";")
	request := strings.Join([]string{r.Method, r.URL.EscapedPath(), r.URL.RawQuery, strings.Join(headers, "\n") + "\n", signed, sum}, "\n")
	scope := strings.Join([]string{at[:8], cmp.Or(k.Region, Region(r.URL.Hostname())), "s3", "aws4_request"}, "/")
	text := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", at, scope, sha256.Sum256([]byte(request)))
	key := []byte("AWS4" + k.Secret)
	for _, part := range append(strings.Split(scope, "/"), text) {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(part))
		key = mac.Sum(nil)
	}
	r.Header.Set("Authorization", fmt.Sprintf("AWS4-HMAC-SHA256 Credential=%s/%s,SignedHeaders=%s,Signature=%s", k.ID, scope, signed, hex.EncodeToString(key)))
}

// Escape writes a text as S3 wants it in an address: all but letters, digits and -._~ as %XX. A path keeps its slashes.
func Escape(text string, path bool) string {
	var out strings.Builder
	for i := range len(text) {
		c := text[i]
		if 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || strings.IndexByte("-._~", c) >= 0 || path && c == '/' {
			out.WriteByte(c)
		} else {
			fmt.Fprintf(&out, "%%%02X", c)
		}
	}
	return out.String()
}

// ListQuery is the query of a bucket's address that lists the names which begin with prefix, a part at a time: next is what ReadList gave back, "" at
// first.
func ListQuery(prefix, next string) string {
	query := "encoding-type=url&list-type=2&prefix=" + Escape(prefix, false)
	if next != "" {
		query = "continuation-token=" + Escape(next, false) + "&" + query
	}
	return query
}

var (
	keyPattern       = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`<Key>([^<]*)</Key>`) })
	nextTokenPattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`<NextContinuationToken>([^<]*)</NextContinuationToken>`)
	})
)

// MaxList is the size of one part of a list; there are at most 1000 names in it.
const MaxList = 4 << 20

// ReadList reads one part of a list. There is no other where next is "".
func ReadList(text string) (names []string, next string) {
	for _, found := range keyPattern().FindAllStringSubmatch(text, -1) {
		if name, err := url.QueryUnescape(found[1]); err == nil {
			names = append(names, name)
		}
	}
	if more := nextTokenPattern().FindStringSubmatch(text); more != nil {
		next = more[1]
	}
	return names, next
}
