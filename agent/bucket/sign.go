// This file signs requests with AWS Signature Version 4.

package bucket

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"

	"github.com/cluster/cluster/internal/text/lazy"
)

// Keys are credentials that sign requests with AWS Signature Version 4. A nil *Keys signs nothing,
// which suits public buckets.
type Keys struct {
	Host   string // requests to other hosts are not signed
	Region string // "" derives the region from the host; see the function Region
	ID     string
	Secret string
	Token  string // the session token of temporary credentials
}

// regionPattern extracts the region from an Amazon S3 host name.
var regionPattern = lazy.Regexp(`(?:^|\.)s3[.-]([a-z]+-[a-z-]+-\d+)\.amazonaws\.com$`)

// Region returns the region in an Amazon S3 host name, and us-east-1 for any other host.
func Region(host string) string {
	if found := regionPattern().FindStringSubmatch(host); found != nil {
		return found[1]
	}
	return "us-east-1"
}

const (
	contentHashHeader = "X-Amz-Content-Sha256"
	emptyPayloadHash  = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855" // SHA-256 of no bytes
)

// SignNow signs the request and its headers, if the request is for k.Host. For a request with a
// body, the caller must set X-Amz-Content-Sha256 to the body's checksum.
func (k *Keys) SignNow(r *http.Request) {
	if k == nil || r.URL.Host != k.Host {
		return
	}
	r.Header.Set(contentHashHeader, cmp.Or(r.Header.Get(contentHashHeader), emptyPayloadHash))
	r.URL.RawPath = Escape(r.URL.Path, true) // send the path in the same encoding that is signed
	r.Header = signer.SignV4(*r, k.ID, k.Secret, k.Token, cmp.Or(k.Region, Region(r.URL.Hostname()))).Header
}

// Sign is like SignNow for a given time, and requires a query in canonical form. It does not use
// minio-go, so package buckettest can verify that library's signatures with it.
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
	r.URL.RawPath = Escape(r.URL.Path, true) // send the path in the same encoding that is signed
	values := map[string]string{}
	for name, all := range r.Header {
		if name != "User-Agent" {
			values[strings.ToLower(name)] = strings.Join(strings.Fields(strings.Join(all, ",")), " ")
		}
	}
	values["host"] = cmp.Or(r.Host, r.URL.Host)
	names := slices.Sorted(maps.Keys(values))
	var headers []string
	for _, name := range names {
		headers = append(headers, name+":"+values[name])
	}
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

// Escape percent-encodes all bytes except letters, digits and -._~, as S3 requires. If path is
// true, it also keeps slashes.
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
